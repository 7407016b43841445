"""Settings, certificates and a handler for members that open with the agent's options."""

from tests.cli.certificate_files import write_member

QUICK = {"profile": "local", "leave_linger": 0.0}


def tls(folder, name, **how):
    files = write_member(folder, name, **how)
    return {"tls_cert": files.certificate, "tls_key": files.key, "tls_ca": files.ca}


async def echo(question):
    return question.payload
