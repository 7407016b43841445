"""A Django site with one consumer. As a script, it sends to the room before and after a fork."""

import multiprocessing
import os

import django
from asgiref.sync import async_to_sync
from channels.generic.websocket import AsyncJsonWebsocketConsumer
from channels.layers import get_channel_layer
from channels.routing import ProtocolTypeRouter
from django.conf import settings

settings.configure(
    CHANNEL_LAYERS={
        "default": {
            "BACKEND": "trio_gossip.contrib.channels.GossipChannelLayer",
            "CONFIG": {"bind": "127.0.0.1:0", "join": [os.environ["SEED"]]},
        }
    }
)
django.setup()


class Room(AsyncJsonWebsocketConsumer):
    groups = ["room"]

    async def connect(self):
        await self.accept()
        member = await self.channel_layer.start()
        await self.send_json({"member": member.local.name, "channel": self.channel_name})

    async def receive_json(self, content):
        message = {"type": "said", "text": content["text"]}
        if "to" in content:
            await self.channel_layer.send(content["to"], message)
        else:
            await self.channel_layer.group_send("room", message)

    async def said(self, event):
        await self.send_json(event["text"])

    async def disconnect(self, code):
        departure = {"type": "said", "text": self.channel_name}
        await self.channel_layer.group_send("departures", departure)


app = ProtocolTypeRouter({"websocket": Room.as_asgi()})
get_channel_layer()  # with --preload, before the fork


def send_to_room(text):
    async_to_sync(get_channel_layer().group_send)("room", {"type": "said", "text": text})


if __name__ == "__main__":
    send_to_room("parent")
    child = multiprocessing.get_context("fork").Process(target=send_to_room, args=["child"])
    child.start()
    child.join()
