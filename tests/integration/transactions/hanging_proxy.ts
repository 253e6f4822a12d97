/** A TCP proxy on loopback that makes one connection go silent, as after a reset of a machine. */
import net from "node:net";

const host = "127.0.0.1";

/** Forwards connections to a port. */
export class HangingProxy implements AsyncDisposable {
  readonly #server: net.Server;
  readonly #sockets = new Set<net.Socket>();
  #trap: { readonly text: string; readonly resolve: () => void } | undefined;

  private constructor(target: number) {
    this.#server = net.createServer((near) => this.#join(near, net.connect(target, host)));
  }

  static async to(target: number): Promise<HangingProxy> {
    const proxy = new HangingProxy(target);
    await new Promise<void>((resolve) => proxy.#server.listen(0, host, resolve));
    return proxy;
  }

  get port(): number {
    return (this.#server.address() as net.AddressInfo).port;
  }

  /** Silences the next connection that sends `text`. The server does not even see it close. */
  hangAt(text: string): Promise<void> {
    return new Promise((resolve) => this.#trap = { text, resolve });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    for (const socket of this.#sockets) socket.destroy();
    await closed;
  }

  #join(near: net.Socket, far: net.Socket): void {
    let hangs = false;
    near.on("data", (bytes) => {
      if (this.#trap === undefined || !bytes.includes(this.#trap.text)) return;
      hangs = true;
      this.#trap.resolve();
      this.#trap = undefined;
    });
    for (const [from, to] of [[near, far], [far, near]]) {
      this.#sockets.add(from.setNoDelay(true));
      from.on("data", (bytes) => hangs || to.write(bytes));
      from.on("error", () => {});
      from.on("close", () => hangs || to.end());
    }
  }
}
