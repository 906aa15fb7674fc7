"""Find the owners of a ring, and the one to which a service belongs.

An *owner*, the fleet file or a project's environment, has a document with its declaration. A
service belongs to it while the declaration has the service, a change still *retains* it after its
removal, or another service continues its data.

A publication that takes another owner's service is refused. Only two that did not see each other
can declare the same name. That service is then *contested*, and no host acts on it for either.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from steadlib.advice import adapt_for_project, add_environment
from steadlib.errors import InputError
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.document import Document, build_empty_document, read_document
from supervisor.fleet.core.owners import FLEET_FILE, is_owner, name_application
from supervisor.gossip.records.records import Records
from supervisor.model.lock.scopes import PROJECT_PREFIX


def list_owners(records: Records) -> list[str]:
    """Return the fleet file, even if the ring has none, and then the projects."""
    names = (key.removeprefix(PROJECT_PREFIX) for key in records.keys(PROJECT_PREFIX))
    return [FLEET_FILE, *filter(is_owner, names)]


def iter_documents(records: Records) -> Iterator[Document]:
    """Yield the published documents. The converger of its owner reports an unreadable one."""
    for owner in list_owners(records):
        with suppress(InputError):
            if (document := read_document(records, owner)).content.id:
                yield document


def list_other_declarations(records: Records, owner: str) -> list[Declaration]:
    documents = iter_documents(records)
    return [item.content.declaration for item in documents if item.owner != owner]


def find_document(records: Records, service: str) -> Document:
    return choose_document(list(iter_documents(records)), service)


def choose_document(documents: Sequence[Document], service: str) -> Document:
    """Return the document of a service's owner. That of any other service is the fleet file's."""
    declaring = [item for item in documents if service in item.content.declaration.services]
    remembering = [item for item in documents if _remembers(item, service)]
    of_fleet_file = [item for item in documents if item.owner == FLEET_FILE]
    return (declaring or remembering or of_fleet_file or [build_empty_document(FLEET_FILE)])[0]


def _remembers(document: Document, service: str) -> bool:
    content = document.content
    is_retained = any(service in change.retained_services for change in content.changes)
    return is_retained or any(data.source == service for data in content.declaration.data.values())


def find_declaration(records: Records, service: str) -> Declaration:
    return find_document(records, service).content.declaration


def read_selector(records: Records) -> str:
    """Return the value of `--env` that the fleet file's advice needs, or ""."""
    try:
        return read_document(records, FLEET_FILE).content.declaration.selector
    except InputError:
        return ""


def choose_adviser(records: Records, group: str = "") -> Callable[[str], str]:
    """Return the function that adapts advice about a group to the commands of its owner.

    What no owner declares, such as a host, concerns the only owner, or else the fleet file.
    """
    documents = list(iter_documents(records))
    document = choose_document(documents, group.partition(".")[0])
    if len(documents) == 1:
        (document,) = documents
    if document.owner == FLEET_FILE:
        return partial(add_environment, selector=read_selector(records))
    return build_project_adviser(document.content.declaration)


def build_project_adviser(declaration: Declaration) -> Callable[[str], str]:
    owner, entries = declaration.owner, declaration.hosts
    application, environment = name_application(owner), owner.partition(".")[2]
    return partial(adapt_for_project, service=application, environment=environment, entries=entries)
