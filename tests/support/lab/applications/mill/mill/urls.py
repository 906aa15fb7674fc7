from django.conf import settings
from django.db import connection
from django.http import HttpResponse, JsonResponse
from django.urls import path
from mill.tasks import grind

VERSION = 1


def show_home(_):
    return HttpResponse(f"{settings.GREETING} {VERSION}")


def receive_upload(request):
    return HttpResponse(str(len(request.body)))


def queue_task(_, number):
    grind.delay(number)
    return HttpResponse("queued")


def list_events(_, kind):
    with connection.cursor() as cursor:
        cursor.execute("SELECT number FROM events WHERE kind = %s ORDER BY number", [kind])
        return JsonResponse([number for (number,) in cursor.fetchall()], safe=False)


urlpatterns = [
    path("", show_home),
    path("upload", receive_upload),
    path("queue/<int:number>", queue_task),
    path("events/<kind>", list_events),
]
