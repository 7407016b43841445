"""Cluster-wide key rotation through Serf's internal queries.

Unlike the native protocol, Serf has no check phase or lease, and its messages identify a key by the
key material itself.
"""

from __future__ import annotations

import base64
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from trio_gossip._model.errors import LocalProtocolError, LocalUnavailableError
from trio_gossip._util.messagepack import write_map
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._memberlist import fields
from trio_gossip.codec._memberlist.serf import SERF_KEYS
from trio_gossip.engine._service import RequestRefusedError, Service
from trio_gossip.services._keys.report import KeyAnswer, KeyChangeError, KeyReport
from trio_gossip.services._keys.service import KeyCommand
from trio_gossip.services._keys.wire import KeyOperation
from trio_gossip.services._serf.queries import INTERNAL, Ask
from trio_gossip.services._serf.wire import KEY_REQUEST, KEY_RESPONSE, read_map

if TYPE_CHECKING:
    from trio_gossip._model.keystore import KeyStore
    from trio_gossip.engine._service import Host
    from trio_gossip.services._serf.service import Serf
    from trio_gossip.services._serf.wire import Query

ANSWER_SECONDS: Final = 5.0
"""Seconds to wait for all members' responses to a Serf key query."""

_MESSAGE_CHARACTERS: Final = 200
"""Characters that are kept of the error or warning in a response."""

_QUERY_NAMES: Final = {
    KeyOperation.LIST: "list-keys",
    KeyOperation.INSTALL: "install-key",
    KeyOperation.USE: "use-key",
    KeyOperation.REMOVE: "remove-key",
}

Answers = dict[str, KeyAnswer]


class SerfKeys(Service):
    """The service that responds to ``serf keys``, and implements ``cluster.keys`` for Serf.

    Serf members apply a key change as soon as they receive it. This service therefore lists all
    members' keys first, and sends the change only if every member responded and can apply it.

    Args:
        serf: The service that carries the queries.
        store: The local member's keys, or None if it has no keyring.
    """

    code = SERF_KEYS

    def __init__(self, serf: Serf, store: KeyStore | None) -> None:
        self._host: Host  # set by `attach`
        self._serf = serf
        self._store = store
        self._changing: int | None = None
        """The token of the change that is in progress."""
        for operation, name in _QUERY_NAMES.items():
            serf.queries.internal[name] = partial(self._answer, operation)

    def attach(self, host: Host) -> None:
        self._host = host

    def answer_untrusted(self, payload: bytes, source: str) -> bytes:
        raise RequestRefusedError("Serf members do not accept stream requests")

    # -- responding ---------------------------------------------------------------------

    def _answer(self, operation: KeyOperation, query: Query) -> bytes:
        """Perform a requested key operation, and return the encoded result."""
        try:
            self._act(operation, query.payload)
        except (ValueError, LocalProtocolError) as error:
            self._host.bump("key_request_denied")
            return write_map(KEY_RESPONSE, Message=str(error)[:_MESSAGE_CHARACTERS], Result=False)
        self._host.bump("key_request_done")
        # Serf takes the message of a successful response for a warning.
        warning = self._warning()
        if operation is not KeyOperation.LIST:
            return write_map(KEY_RESPONSE, Message=warning[:_MESSAGE_CHARACTERS], Result=True)
        keys = [base64.b64encode(secret).decode() for secret in self._secrets()]
        return write_map(
            KEY_RESPONSE,
            Keys=keys,
            Message=warning[:_MESSAGE_CHARACTERS],
            PrimaryKey=keys[0],
            Result=True,
        )

    def _warning(self) -> str:
        """Return why the local keys would not survive a restart, or ``""``."""
        # These methods are optional, because existing KeyStore implementations may lack them.
        unsaved: Callable[[], str] = getattr(self._store, "unsaved", lambda: "")
        warning: Callable[[], str] = getattr(self._store, "warning", lambda: "")
        return unsaved() + warning()

    def _act(self, operation: KeyOperation, payload: bytes) -> None:
        """Apply an operation to the local keys, or raise ValueError or LocalProtocolError."""
        store = self._store
        if store is None:
            raise LocalProtocolError("this member has no keyring")
        if store.fault():  # applies to a listing too, because it contains the key material
            raise LocalProtocolError(store.fault())
        if operation is KeyOperation.LIST:
            self._secrets()  # raises if the keyring does not reveal them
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
            store.remove(key_id, leaked=True)  # Serf has no grace period

    def _secrets(self) -> tuple[bytes, ...]:
        """Return the key material, primary key first, as Serf's listing requires."""
        # This method is optional, because a KeyStore for the native protocol never reveals secrets.
        secrets: Callable[[], tuple[bytes, ...]] | None = getattr(self._store, "secrets", None)
        if secrets is None:
            raise LocalProtocolError("this member's keyring does not reveal its keys")
        return secrets()

    # -- coordinating -------------------------------------------------------------------

    def call(self, command: object, token: int) -> None:
        """Start a :class:`KeyCommand`.

        The command completes with a :class:`KeyReport` or a :class:`KeyChangeError`.

        Raises:
            LocalProtocolError: The command is not a :class:`KeyCommand`, the key is not installed
                locally, or another change is in progress.
        """
        if not isinstance(command, KeyCommand):
            raise LocalProtocolError(f"not a key command: {type(command).__name__}")
        operation = command.operation
        secret = self._secret_of(command)
        if operation is KeyOperation.LIST:
            self._ask(operation, b"", partial(self._end, token, operation, b""))
            return
        if self._changing is not None:
            raise LocalUnavailableError("this member is already changing the keys")
        assert self._store is not None, "a member with a secret has a store"
        key_id = self._store.identify(secret)
        on_listed = partial(self._checked, token, operation, secret, key_id)
        self._changing = token  # first, because a lone member's listing ends within `_ask`
        try:
            self._ask(KeyOperation.LIST, b"", on_listed)
        except LocalProtocolError:
            self._changing = None
            raise

    def abandon(self, token: int) -> None:
        """Cancel a change if the members' keys are still being listed."""
        if self._changing == token:
            self._changing = None

    def _secret_of(self, command: KeyCommand) -> bytes:
        """Return the key material for a command, because Serf does not use key IDs."""
        if command.operation in (KeyOperation.LIST, KeyOperation.INSTALL):
            return command.key
        store = self._store
        for secret in self._secrets():
            if store is not None and store.identify(secret) == command.key:
                return secret
        raise LocalProtocolError(f"key {command.key.hex()} is not installed on this member")

    def _ask(self, operation: KeyOperation, secret: bytes, done: Callable[[Answers], None]) -> None:
        """Send an operation to all members, and call ``done`` with an answer for each of them."""
        names = tuple(member.name for member in self._host.members())
        answers = dict.fromkeys(sorted(names), KeyAnswer(ok=False, error="did not answer"))

        def heard(name: str, answer: bytes | None) -> None:
            if answer is not None:  # None is only the ack of the query
                answers[name] = self._read_untrusted(answer)

        name = INTERNAL + _QUERY_NAMES[operation]
        payload = write_map(KEY_REQUEST, Key=secret)
        self._serf.ask(Ask(name, payload, names, ANSWER_SECONDS, heard), partial(done, answers))

    def _read_untrusted(self, data: bytes) -> KeyAnswer:
        """Decode a member's response. A malformed one fails only that member."""
        try:
            if data[:1] != bytes((KEY_RESPONSE,)):
                raise DecodeError("type")
            found = read_map(data[1:])
            message = fields.data(found, b"Message").decode(errors="replace")
            escaped = ascii(message)[1:-1]  # one printable line, without the quotes
            text = escaped[:_MESSAGE_CHARACTERS]
            if found.get(b"Result") is not True:
                return KeyAnswer(ok=False, error=text or "not possible")
            keys = [found.get(b"PrimaryKey"), *cast("list[object]", found.get(b"Keys") or [])]
            # The primary key comes first, and only once. The response to a change lists no keys.
            ids = tuple(dict.fromkeys(self._id_of(key) for key in keys if key))
            return KeyAnswer(ok=True, keys=ids, warning=text)
        except (ValueError, TypeError):
            return KeyAnswer(ok=False, error="malformed response")

    def _id_of(self, encoded: object) -> str:
        assert self._store is not None, "a member without a keyring sends no key queries"
        return self._store.identify(base64.b64decode(cast("bytes", encoded), validate=True)).hex()

    def _checked(
        self, token: int, operation: KeyOperation, secret: bytes, key_id: bytes, answers: Answers
    ) -> None:
        """Send the change if the listing shows that every member can apply it, or refuse it."""
        if self._changing != token:
            return  # the caller has cancelled
        key = key_id.hex()
        # A member cannot use a key that it lacks, or remove its primary key. Serf would still apply
        # the change on all others, and leave the cluster with different keyrings.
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
        """Complete a command with its report, and with an error if a change failed anywhere."""
        report = KeyReport(operation.name.lower(), key_id.hex(), answers)
        error = None
        if operation is not KeyOperation.LIST:
            self._changing = None
            if report.failed:
                error = KeyChangeError(report, refused=refused)
            if refused:
                self._host.bump("key_change_refused")
            elif error is not None:
                self._host.bump("key_change_incomplete")
            else:
                self._host.bump("key_change_done")
        self._host.complete(token, report, error)
