"""A plaintext port for clients that cannot log in. It forwards each connection over TLS, with a client certificate."""

import asyncio
import contextlib
import ssl
import sys


async def copy(reader, writer):
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


async def serve(port, node, folder):
    tls = ssl.create_default_context(cafile=f"{folder}/ca.pem")
    tls.load_cert_chain(f"{folder}/cert.pem", f"{folder}/key.pem")

    # The event loop refers to its tasks only weakly.
    tasks = []

    async def forward(reader, writer):
        tasks.append(asyncio.current_task())
        from_node, to_node = await asyncio.open_connection(*node.split(":"), ssl=tls)
        await asyncio.gather(copy(reader, to_node), copy(from_node, writer))

    server = await asyncio.start_server(forward, "127.0.0.1", port)
    print("ready", flush=True)
    await server.serve_forever()


asyncio.run(serve(*sys.argv[1:]))
