import os

from django.contrib.auth.models import User
from django.http import HttpResponse
from django.urls import path


def page(request):
    return HttpResponse(f"shop 1 {os.environ.get('MAIL_FROM', '-')} users={User.objects.count()}\n")


urlpatterns = [path("", page)]
