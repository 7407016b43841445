"""The calls of the Windows API that Python does not offer. Elsewhere, this module is empty."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack
from typing import Any, Final

if sys.platform == "win32":
    import ctypes
    import msvcrt
    import struct
    from ctypes import byref, c_void_p
    from ctypes.wintypes import BOOL, DWORD, HANDLE, LPWSTR

    _kernel: Final = ctypes.WinDLL("kernel32", use_last_error=True)
    _security: Final = ctypes.WinDLL("advapi32", use_last_error=True)
    _winsock: Final = ctypes.WinDLL("ws2_32", use_last_error=True)
    _kernel.CreateFileW.restype = HANDLE

    _GENERIC_READ: Final = 0x80000000
    _GENERIC_WRITE: Final = 0x40000000
    _FILE_SHARE_READ: Final = 1
    _FILE_SHARE_ALL: Final = 7
    _CREATE_NEW: Final = 1
    _OPEN_EXISTING: Final = 3
    _FILE_FLAG_DELETE_ON_CLOSE: Final = 0x04000000
    _TOKEN_QUERY: Final = 8
    _TOKEN_USER: Final = 1
    _SE_FILE_OBJECT: Final = 1
    _OWNER_SECURITY_INFORMATION: Final = 1
    _SIO_TCP_INITIAL_RTO: Final = 0x98000011
    _NO_SYN_RETRANSMISSIONS: Final = struct.pack("HBx", 0xFFFF, 0xFE)
    """A ``TCP_INITIAL_RTO_PARAMETERS`` that leaves the round-trip time unspecified."""

    class _SecurityAttributes(ctypes.Structure):
        _fields_ = (("length", DWORD), ("descriptor", c_void_p), ("is_inherited", BOOL))

    def create_private(path: str | os.PathLike[str], *, is_temporary: bool = False) -> int:
        """Create a file for only this user, administrators and the system; return its descriptor.

        Args:
            path: A path that does not exist.
            is_temporary: Have the system remove the file when it is closed or the process ends.
        """
        user = _current_user()
        rules = f"O:{user}D:P(A;;FA;;;{user})(A;;FA;;;BA)(A;;FA;;;SY)"
        descriptor = c_void_p()
        parse = _security.ConvertStringSecurityDescriptorToSecurityDescriptorW
        _check(parse(rules, 1, byref(descriptor), None))
        try:
            attributes = _SecurityAttributes(ctypes.sizeof(_SecurityAttributes), descriptor, False)
            flags = _FILE_FLAG_DELETE_ON_CLOSE if is_temporary else 0
            access = DWORD(_GENERIC_READ | _GENERIC_WRITE)
            return _open(path, access, _FILE_SHARE_READ, byref(attributes), _CREATE_NEW, flags)
        finally:
            _kernel.LocalFree(descriptor)

    def open_shared(path: str | os.PathLike[str]) -> int:
        """Open a file for reading, even a temporary one that another process has open."""
        return _open(path, DWORD(_GENERIC_READ), _FILE_SHARE_ALL, None, _OPEN_EXISTING, 0)

    def is_own(descriptor: int) -> bool:
        """Return whether an open file belongs to this process's user."""
        owner = c_void_p()
        whole = c_void_p()
        wanted = (_handle(descriptor), _SE_FILE_OBJECT, _OWNER_SECURITY_INFORMATION)
        if code := _security.GetSecurityInfo(*wanted, byref(owner), None, None, None, byref(whole)):
            raise ctypes.WinError(code)
        try:
            return bool(owner) and _sid_text(owner) == _current_user()
        finally:
            _kernel.LocalFree(whole)

    def open_pipe(capacity: int) -> tuple[int, int]:
        """Return the ends of a new pipe, like :func:`os.pipe`, whose pipes hold only 4 KiB."""
        reading = HANDLE()
        writing = HANDLE()
        _check(_kernel.CreatePipe(byref(reading), byref(writing), None, capacity))
        return _descriptor(reading.value or 0), _descriptor(writing.value or 0)

    def bytes_in_pipe(descriptor: int) -> int:
        """Return the number of bytes that can be read from a pipe without blocking."""
        count = DWORD()
        _check(_kernel.PeekNamedPipe(_handle(descriptor), None, 0, None, byref(count), None))
        return count.value

    def connect_only_once(socket: int) -> None:
        """Make a TCP socket report a refusal at once, if this version of Windows can."""
        request = DWORD(_SIO_TCP_INITIAL_RTO), _NO_SYN_RETRANSMISSIONS, len(_NO_SYN_RETRANSMISSIONS)
        _winsock.WSAIoctl(HANDLE(socket), *request, None, 0, byref(DWORD()), None, None)

    def _open(path: str | os.PathLike[str], *arguments: Any) -> int:
        if "\0" in (text := os.fspath(path)):
            raise ValueError("embedded null character")
        handle = _kernel.CreateFileW(text, *arguments, None)
        _check(handle != HANDLE(-1).value)
        return _descriptor(handle)

    def _current_user() -> str:
        with ExitStack() as stack:
            token = HANDLE()
            this_process = HANDLE(-1)
            _check(_security.OpenProcessToken(this_process, _TOKEN_QUERY, byref(token)))
            stack.callback(_kernel.CloseHandle, token)
            user = (c_void_p * 32)()  # a TOKEN_USER, which starts with a pointer to its SID
            size = DWORD(ctypes.sizeof(user))
            _check(_security.GetTokenInformation(token, _TOKEN_USER, user, size, byref(size)))
            return _sid_text(c_void_p(user[0]))

    def _sid_text(sid: c_void_p) -> str:
        text = LPWSTR()
        _check(_security.ConvertSidToStringSidW(sid, byref(text)))
        try:
            return text.value or ""
        finally:
            _kernel.LocalFree(text)

    def _handle(descriptor: int) -> HANDLE:
        return HANDLE(msvcrt.get_osfhandle(descriptor))

    def _descriptor(handle: int) -> int:
        return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)

    def _check(succeeded: int) -> None:
        if not succeeded:
            raise ctypes.WinError(ctypes.get_last_error())
