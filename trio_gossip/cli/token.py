"""The ``token`` command, which needs no running member."""

from __future__ import annotations

from urllib.parse import quote, urlsplit

import click


@click.command()
@click.option(
    "--link",
    metavar="URL",
    help="Print a link with the token for the page at this address, such as http://127.0.0.1:8080.",
)
def token(link: str | None) -> None:
    """Print the token that opens the live page.

    That is the value of TRIO_GOSSIP_HTTP_TOKEN if it is set, and otherwise a secret of this user on
    this host. So run the command as the member's user, and with the member's value of the variable.
    """
    from trio_gossip._control.page_token import PageToken  # imported lazily: it loads trio

    secret = PageToken.load().data
    click.echo(secret if link is None else _with_token(link, secret))


def _with_token(address: str, secret: bytes) -> str:
    """Return the link that opens the page at ``address``, which may be a bare ``HOST:PORT``."""
    try:
        url = urlsplit(address if "://" in address else f"http://{address}")
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--link") from None
    if not url.hostname:
        raise click.BadParameter("the address has no host", param_hint="--link")
    field = f"token={quote(secret, safe='')}"
    query = f"{url.query}&{field}" if url.query else field
    return url._replace(path=url.path or "/", query=query).geturl()
