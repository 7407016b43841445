"""Keys of all members, changed by Serf's own questions."""

from __future__ import annotations

import base64
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist import fields
from trio_gossip.codec._memberlist.serf import SERF_KEYS
from trio_gossip.services._keys.report import KeyAnswer, KeyChangeError, KeyReport
from trio_gossip.services._keys.service import KeyCommand
from trio_gossip.services._keys.wire import KeyOperation
from trio_gossip.services._serf.queries import INTERNAL, Ask
from trio_gossip.services._serf.wire import KEY_REQUEST, KEY_RESPONSE, read_map, write_map
from trio_gossip.services.base import RequestRefusedError, Service

if TYPE_CHECKING:
    from trio_gossip._model.keystore import KeyStore
    from trio_gossip.services._serf.service import Serf
    from trio_gossip.services._serf.wire import Query
    from trio_gossip.services.base import Host

ANSWER_SECONDS: Final = 5.0
"""Seconds for which the answers of all members are awaited."""

_QUERY_NAMES: Final = {
    KeyOperation.LIST: "list-keys",
    KeyOperation.INSTALL: "install-key",
    KeyOperation.USE: "use-key",
    KeyOperation.REMOVE: "remove-key",
}

Answers = dict[str, KeyAnswer]


class SerfKeys(Service):
    """Answers ``serf keys``, and does the same for ``cluster.keys``.

    Serf's members change their keys as soon as they are asked. So all are asked for a list before,
    and nothing is changed unless each has answered, and could do it.

    Args:
        serf: the way to the others.
        store: the keys of this member; None for one that has none.
    """

    code = SERF_KEYS

    _host: Host

    def __init__(self, serf: Serf, store: KeyStore | None) -> None:
        self._serf = serf
        self._store = store
        self._changing: int | None = None
        """The token of the change that is under way."""
        for operation, name in _QUERY_NAMES.items():
            serf.queries.internal[name] = partial(self._answer, operation)

    def attach(self, host: Host) -> None:
        """Take the host."""
        self._host = host

    def answer_untrusted(self, payload: bytes, source: str) -> bytes:
        """Nobody asks by stream on this wire."""
        del payload, source
        raise RequestRefusedError("Serf's members take no requests")

    # -- answering ----------------------------------------------------------------------

    def _answer(self, operation: KeyOperation, query: Query) -> bytes:
        """Do what an operator wants, and say how it went."""
        try:
            self._act(operation, query.payload)
        except (ValueError, LocalProtocolError) as error:
            self._host.bump("key_request_denied")
            return write_map(KEY_RESPONSE, Message=str(error)[:200], Result=False)
        self._host.bump("key_request_done")
        if operation is not KeyOperation.LIST:
            return write_map(KEY_RESPONSE, Message="", Result=True)
        keys = [base64.b64encode(each).decode() for each in self._secrets()]
        return write_map(KEY_RESPONSE, Keys=keys, Message="", PrimaryKey=keys[0], Result=True)

    def _act(self, operation: KeyOperation, payload: bytes) -> None:
        store = self._store
        if store is None:
            raise LocalProtocolError("this member has no keyring")
        if store.fault():  # also for a list, which has the keys themselves in it
            raise LocalProtocolError(store.fault())
        if operation is KeyOperation.LIST:
            self._secrets()
            return
        if payload[:1] != bytes((KEY_REQUEST,)):
            raise DecodeError("type")
        secret = fields.data(read_map(payload[1:]), b"Key")
        key_id = store.identify(secret)
        if operation is KeyOperation.INSTALL:
            store.install(secret)
        elif operation is KeyOperation.USE:
            store.use(key_id)
        else:
            store.remove(key_id, leaked=False)

    def _secrets(self) -> tuple[bytes, ...]:
        """The keys themselves, the primary first: so Serf tells them."""
        # Not in the protocol: a store that was written for the native wire tells no secrets.
        secrets: Callable[[], tuple[bytes, ...]] | None = getattr(self._store, "secrets", None)
        if secrets is None:
            raise LocalProtocolError("the keyring of this member does not tell its keys")
        return secrets()

    # -- asking -------------------------------------------------------------------------

    def call(self, command: object, token: int) -> None:
        """Begin a :class:`KeyCommand`; completes with a :class:`KeyReport`, or with a
        :class:`KeyChangeError`.

        Raises:
            LocalProtocolError: it is none, the key is not known here, or another change is under
                way.
        """
        if not isinstance(command, KeyCommand):
            raise LocalProtocolError(f"not a command for keys: {type(command).__name__}")
        operation, secret = command.operation, self._secret_of(command)
        if operation is KeyOperation.LIST:
            self._ask(operation, b"", partial(self._end, token, operation, b""))
            return
        if self._changing is not None:
            raise LocalProtocolError("this member is changing the keys already")
        assert self._store is not None, "a member with a secret has a store"
        key_id = self._store.identify(secret)
        self._ask(KeyOperation.LIST, b"", partial(self._checked, token, operation, secret, key_id))
        self._changing = token

    def abandon(self, token: int) -> None:
        """Nothing is changed if members are still asked for their lists."""
        if self._changing == token:
            self._changing = None

    def _secret_of(self, command: KeyCommand) -> bytes:
        """Serf names keys by themselves."""
        if command.operation in (KeyOperation.LIST, KeyOperation.INSTALL):
            return command.key
        store = self._store
        for secret in self._secrets():
            if store is not None and store.identify(secret) == command.key:
                return secret
        raise LocalProtocolError(f"key {command.key.hex()} is not installed at this member")

    def _ask(self, operation: KeyOperation, secret: bytes, done: Callable[[Answers], None]) -> None:
        names = tuple(member.name for member in self._host.members())
        answers = dict.fromkeys(sorted(names), KeyAnswer(ok=False, error="did not answer"))

        def heard(name: str, answer: bytes | None) -> None:
            if answer is not None:
                answers[name] = self._read_untrusted(answer)

        name = INTERNAL + _QUERY_NAMES[operation]
        payload = write_map(KEY_REQUEST, Key=secret)
        self._serf.ask(Ask(name, payload, names, ANSWER_SECONDS, heard), partial(done, answers))

    def _read_untrusted(self, data: bytes) -> KeyAnswer:
        try:
            if data[:1] != bytes((KEY_RESPONSE,)):
                raise DecodeError("type")
            found = read_map(data[1:])
            if found.get(b"Result") is not True:
                text = fields.data(found, b"Message").decode(errors="replace")
                return KeyAnswer(ok=False, error=ascii(text)[1:-1][:200] or "not possible")
            keys = [found.get(b"PrimaryKey"), *cast("list[object]", found.get(b"Keys") or [])]
            return KeyAnswer(
                ok=True, keys=tuple(dict.fromkeys(map(self._id_of, filter(None, keys))))
            )
        except (ValueError, TypeError):
            return KeyAnswer(ok=False, error="its answer makes no sense")

    def _id_of(self, encoded: object) -> str:
        assert self._store is not None, "a member without keys asks for none"
        return self._store.identify(base64.b64decode(cast("bytes", encoded), validate=True)).hex()

    def _checked(
        self, token: int, operation: KeyOperation, secret: bytes, key_id: bytes, answers: Answers
    ) -> None:
        """All have told their keys, or not: is the change possible?"""
        if self._changing != token:
            return  # nobody wants it any more
        key = key_id.hex()
        for name, answer in answers.items():
            if answer.ok and operation is KeyOperation.USE and key not in answer.keys:
                answers[name] = KeyAnswer(ok=False, error="the key is not installed")
            elif answer.ok and operation is KeyOperation.REMOVE and key == answer.primary:
                answers[name] = KeyAnswer(ok=False, error="the key is its primary key")
        end = partial(self._end, token, operation, key_id)
        if all(answer.ok for answer in answers.values()):
            self._ask(operation, secret, end)
        else:
            end(answers, refused=True)

    def _end(
        self,
        token: int,
        operation: KeyOperation,
        key_id: bytes,
        answers: Answers,
        *,
        refused: bool = False,
    ) -> None:
        report = KeyReport(operation.name.lower(), key_id.hex(), answers)
        error = None
        if operation is not KeyOperation.LIST:
            self._changing = None
            if report.failed:
                error = KeyChangeError(report, refused=refused)
            what = "refused" if refused else "incomplete" if error else "done"
            self._host.bump(f"key_change_{what}")
        self._host.complete(token, report, error)
