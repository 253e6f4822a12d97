/** Deno's TCP sockets. */
import type { Buffer } from "node:buffer";
import { EventEmitter, on, once } from "node:events";
import net from "node:net";
import { getSystemErrorName } from "node:util";

/** The length of the queue of connections that are not accepted yet. It is Node's default. */
const backlog = 511;

interface Handle {
  listen(backlog: number): number;
  close(): void;
}

/** Returns a bound handle, or the number of an error. */
type CreateHandle = (address: string, port: number, family: number) => Handle | number;

export function addressOf(hostname = "", port = 0): Deno.NetAddr {
  return { transport: "tcp", hostname, port };
}

/**
 * Makes a server listen, and returns its address. Deno does that synchronously, which Node.js can
 * only through an undocumented function.
 */
export function bind(server: net.Server, hostname = "0.0.0.0", port = 0): Deno.NetAddr {
  const failure = (code: string, remedy = ""): Error =>
    Object.assign(new Error(`listen ${code} ${hostname}:${port}${remedy}`), { code });
  const address = hostname === "localhost" ? "127.0.0.1" : hostname;
  const family = net.isIP(address);
  if (family === 0) throw failure("ENOTFOUND", "; on Node.js, listen on an IP address");
  const createHandle: CreateHandle = Reflect.get(net, "_createServerHandle");
  const handle = createHandle(address, port, family);
  if (typeof handle === "number") throw failure(getSystemErrorName(handle));
  const status = handle.listen(backlog);
  if (status !== 0) {
    handle.close();
    throw failure(getSystemErrorName(status));
  }
  return addressOf(address, (server.listen(handle).address() as net.AddressInfo).port);
}

type Members =
  | "localAddr"
  | "remoteAddr"
  | "read"
  | "write"
  | "closeWrite"
  | "setNoDelay"
  | "close";

class Connection implements Pick<Deno.TcpConn, Members> {
  readonly localAddr: Deno.NetAddr;
  readonly remoteAddr: Deno.NetAddr;
  readonly #socket: net.Socket;
  readonly #chunks: AsyncIterator<Buffer>;
  /** The part of the last chunk that has not been read yet. */
  #unread: Buffer | undefined;

  constructor(socket: net.Socket) {
    this.localAddr = addressOf(socket.localAddress, socket.localPort);
    this.remoteAddr = addressOf(socket.remoteAddress, socket.remotePort);
    this.#socket = socket;
    socket.on("error", () => {}); // The next read or write throws it.
    this.#chunks = socket.iterator({ destroyOnReturn: false });
  }

  async read(into: Uint8Array): Promise<number | null> {
    const chunk: Buffer | undefined = this.#unread ?? (await this.#chunks.next()).value;
    if (chunk === undefined) return null;
    const length = chunk.copy(into);
    this.#unread = length < chunk.length ? chunk.subarray(length) : undefined;
    return length;
  }

  write(bytes: Uint8Array): Promise<number> {
    return new Promise((resolve, reject) => {
      this.#socket.write(bytes, (error) => error ? reject(error) : resolve(bytes.length));
    });
  }

  closeWrite(): Promise<void> {
    return new Promise((resolve) => this.#socket.end(() => resolve()));
  }

  setNoDelay(noDelay?: boolean): void {
    this.#socket.setNoDelay(noDelay);
  }

  close(): void {
    this.#socket.destroy();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

interface Listener extends Disposable {
  readonly addr: Deno.NetAddr;
  accept(): Promise<Connection>;
  close(): void;
}

export function listen({ hostname, port }: Deno.TcpListenOptions): Listener {
  const server = net.createServer({ allowHalfOpen: true });
  const addr = bind(server, hostname, port);
  // An iterator ends at its emitter's first error, and a listener must survive a failed accept.
  const arrivals = new EventEmitter();
  server.on("connection", (socket) => arrivals.emit("arrival", new Connection(socket)));
  server.on("error", (error) => arrivals.emit("arrival", error));
  const queue = on(arrivals, "arrival", { close: ["close"] });
  const close = (): void => {
    server.close();
    arrivals.emit("close");
  };
  return {
    addr,
    async accept() {
      const { done, value } = await queue.next();
      if (done) throw new Error("The listener is closed");
      const [arrival] = value;
      if (arrival instanceof Connection) return arrival;
      throw arrival;
    },
    close,
    [Symbol.dispose]: close,
  };
}

export async function connect(options: Deno.ConnectOptions): Promise<Connection> {
  const { hostname: host = "127.0.0.1", port, signal } = options;
  const socket = net.connect({ host, port, allowHalfOpen: true });
  try {
    await once(socket, "connect", { signal });
  } catch (error) {
    socket.destroy();
    throw signal?.aborted ? signal.reason : error;
  }
  return new Connection(socket);
}
