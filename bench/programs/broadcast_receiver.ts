/** The clients of broadcast.ts. They speak just enough of each protocol to count its events. */
import { Buffer } from "node:buffer";
import { programArgument, serveCommands } from "../lib/program.ts";

/** The kinds of server. */
export type Protocol = "bare" | "mycnet" | "socketIo";

/** The argument of the server and of the receiver. */
export interface BroadcastArgument {
  readonly protocol: Protocol;
  readonly port: number;
  readonly sockets: number;
}

const { protocol, port, sockets } = programArgument<BroadcastArgument>();
/** Only an event's frame is this long, in bytes. */
const eventBytes = 200;
/** As `@mycnet/client` does, a socket returns credit for this much, in bytes. */
const creditBytes = 64 * 1024;
const connectingAtOnce = 50;

const head = { path: "/services/room/subscribe?key=lobby" };
const encodedHead = Buffer.from(JSON.stringify(head)).toString("base64url");
const handshake = [
  `GET ${
    protocol === "socketIo" ? "/socket.io/?EIO=4&transport=websocket" : "/services/"
  } HTTP/1.1`,
  "host: 127.0.0.1",
  "connection: upgrade",
  "upgrade: websocket",
  "sec-websocket-version: 13",
  "sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==",
  ...protocol === "mycnet" ? [`sec-websocket-protocol: mycnet.v1, ${encodedHead}`] : [],
  "\r\n",
].join("\r\n");

let received = 0;
let expected = 0;
let arrived: (() => void) | undefined;

/** A short text frame, with a mask of zeros. */
function frame(text: string): Buffer {
  return Buffer.concat([Buffer.of(0x81, 0x80 | text.length, 0, 0, 0, 0), Buffer.from(text)]);
}

/** Returns the answer to a message that is no event. */
function answerTo(message: string): string | undefined {
  if (message === '[0,"ping"]') return '[0,"pong"]';
  if (message === "2") return "3"; // Engine.IO's ping.
  return message.startsWith("0{") ? "40" : undefined;
}

/** Reads a socket's frames for ever. Calls `joined` once the socket is in the room. */
async function listen(socket: Deno.Conn, joined: () => void): Promise<never> {
  const bytes = Buffer.alloc(8192);
  let end = 0;
  let isUpgraded = false;
  let uncredited = 0;
  await socket.write(Buffer.from(handshake));
  while (true) {
    const count = await socket.read(bytes.subarray(end));
    if (count === null) throw new Error("the server has closed a socket");
    end += count;
    let at = 0;
    if (!isUpgraded && bytes.includes("\r\n\r\n")) {
      if (!bytes.includes("HTTP/1.1 101")) throw new Error(bytes.toString("utf8", 0, end));
      isUpgraded = true;
      at = bytes.indexOf("\r\n\r\n") + 4;
      if (protocol === "mycnet") await socket.write(frame(JSON.stringify([1, "open", head, null])));
    }
    while (isUpgraded && at + 2 <= end) {
      const isLong = bytes[at + 1] === 126;
      const start = at + (isLong ? 4 : 2);
      const length = isLong ? (bytes[at + 2] << 8) + bytes[at + 3] : bytes[at + 1];
      if (start + length > end) break;
      at = start + length;
      uncredited += length;
      if (length >= eventBytes) received++;
      else {
        const message = bytes.toString("utf8", start, at);
        const answer = answerTo(message);
        if (answer !== undefined) await socket.write(frame(answer));
        if (/^(joined|40\{|\[1,"position")/.test(message)) joined();
      }
    }
    bytes.copyWithin(0, at, end);
    end -= at;
    if (protocol === "mycnet" && uncredited >= creditBytes) {
      await socket.write(frame(`[1,"credit",${uncredited}]`));
      uncredited = 0;
    }
    if (received >= expected) arrived?.();
  }
}

/** Opens a socket. Resolves once it is in the room. */
async function join(): Promise<void> {
  const socket = await Deno.connect({ hostname: "127.0.0.1", port });
  socket.setNoDelay(true);
  await new Promise<void>((resolve) => void listen(socket, resolve));
}

for (let joined = 0; joined < sockets; joined += connectingAtOnce) {
  await Promise.all(Array.from({ length: Math.min(connectingAtOnce, sockets - joined) }, join));
}
await serveCommands("", {
  /** Waits until every socket has so many more events. Returns the number of deliveries. */
  async receive(count) {
    const deliveries = sockets * Number(count);
    expected += deliveries;
    if (received < expected) await new Promise<void>((resolve) => arrived = resolve);
    return deliveries;
  },
});
Deno.exit();
