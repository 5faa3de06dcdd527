// A small application that shows what the proxy passed on.

import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";

const WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/** `/elsewhere` redirects to the URL `elsewhere`, and `/broken` fails. A WebSocket gets the user's id. */
export async function startApplication(host, elsewhere) {
  const server = createServer({ maxHeaderSize: 64 * 1024 }, (request, response) => {
    const { url, method, headers } = request;
    if (url === "/elsewhere") return response.writeHead(302, { location: elsewhere }).end();
    const own = { "content-type": "text/plain", "cache-control": "no-store", "set-cookie": "theme=dark; Path=/" };
    let bytes = 0;
    request.on("data", (chunk) => (bytes += chunk.length));
    request.on("end", () => response.writeHead(url === "/broken" ? 500 : 200, own).end(JSON.stringify({ url, method, headers, bytes })));
  });
  server.on("upgrade", ({ headers }, socket) => {
    const accept = createHash("sha1").update(headers["sec-websocket-key"] + WEBSOCKET_GUID).digest("base64");
    const text = Buffer.from(`${headers["x-tidemark-user"]} ${headers.cookie}`.slice(0, 125));
    socket.on("error", () => socket.destroy()).on("data", () => socket.end());
    socket.write(`HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`);
    socket.write(Buffer.concat([Buffer.from([0x81, text.length]), text]));
  });
  await once(server.listen(0, host), "listening");
  return server;
}
