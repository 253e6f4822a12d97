/** A line between two processes that can be made slow while they use it. */
import net from "node:net";

const host = "127.0.0.1";

/** Passes TCP connections on. Use with `await using`. */
export class SlowLine implements AsyncDisposable {
  /** `host:port` of loopback, where it listens. */
  readonly address: string;
  /** For how long bytes are under way, in each direction, in ms. */
  delayMs = 0;
  readonly #server: net.Server;
  readonly #sockets = new Set<net.Socket>();

  private constructor(server: net.Server, target: string) {
    this.#server = server;
    this.address = `${host}:${(server.address() as net.AddressInfo).port}`;
    server.on("connection", (near: net.Socket) => {
      const far = net.connect({ host, port: Number(target.split(":")[1]), noDelay: true });
      near.setNoDelay(true);
      this.#join(near, far);
      this.#join(far, near);
    });
  }

  /** Listens on a free port. @param target `host:port` of loopback where it leads. */
  static async to(target: string): Promise<SlowLine> {
    const server = net.createServer();
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject);
      server.listen(0, host, resolve);
    });
    return new SlowLine(server, target);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const closed = new Promise<void>((resolve) => this.#server.close(() => resolve()));
    for (const socket of this.#sockets) socket.destroy();
    await closed;
  }

  #join(from: net.Socket, to: net.Socket): void {
    const underWay: { readonly bytes: Uint8Array; readonly dueMs: number }[] = [];
    let timer: ReturnType<typeof setTimeout> | undefined;
    const deliver = () => {
      timer = undefined;
      while (underWay.length > 0 && underWay[0].dueMs <= performance.now()) {
        to.write(underWay.shift()!.bytes);
      }
      if (underWay.length > 0) timer = setTimeout(deliver, underWay[0].dueMs - performance.now());
    };
    this.#sockets.add(from);
    from.on("data", (bytes: Uint8Array) => {
      underWay.push({ bytes, dueMs: performance.now() + this.delayMs });
      if (timer === undefined) deliver();
    });
    from.on("error", () => {}); // `close` follows.
    from.on("close", () => {
      clearTimeout(timer);
      this.#sockets.delete(from);
      to.destroy();
    });
  }
}
