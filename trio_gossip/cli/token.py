"""The ``token`` command, which needs no running member."""

from __future__ import annotations

import click


@click.command()
def token() -> None:
    """Print the token that opens the live page.

    That is the value of TRIO_GOSSIP_HTTP_TOKEN if it is set, and otherwise a secret of this user on
    this host. So run the command as the member's user, and with the member's value of the variable.
    """
    from trio_gossip._control.page_token import PageToken  # imported lazily: it loads trio

    click.echo(PageToken.load().data)
