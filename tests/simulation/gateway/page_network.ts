/** The network between a page and the gateway of a simulated node. */
import type { Node } from "../../../mod.ts";
import { type PublicGateway, publicGateway } from "../../../plugin.ts";

export const base = "http://localhost/services";

/** Returns the entry of a gateway without a port that publishes some names to everybody. */
export function gatewayFor(services: readonly string[]): object {
  return { listen: false, basePath: "/", services, anonymous: services };
}

export class PageNetwork {
  readonly #node: () => Node;
  #connections = new AbortController();
  #mountedIn: Node | undefined;

  constructor(node: () => Node) {
    this.#node = node;
  }

  /** Breaks all connections, and refuses new ones. */
  goOffline(): void {
    this.#connections.abort(new TypeError("the network is down"));
  }

  goOnline(): void {
    this.#connections = new AbortController();
  }

  /** With a handler, the gateway rechecks its streams by itself. */
  #gateway(): PublicGateway {
    const node = this.#node();
    const gateway = node.get(publicGateway);
    if (node !== this.#mountedIn) gateway.serve(gateway.fetch);
    this.#mountedIn = node;
    return gateway;
  }

  readonly fetch = async (url: string, init: RequestInit = {}): Promise<Response> => {
    const signal = AbortSignal.any([this.#connections.signal, ...init.signal ? [init.signal] : []]);
    signal.throwIfAborted();
    const headers = new Headers(init.headers);
    headers.set("host", "localhost");
    const request = new Request(url, { ...init, headers, signal });
    const gateway = this.#gateway();
    const broken = new Promise<never>((_, reject) =>
      signal.addEventListener("abort", () => reject(signal.reason))
    );
    const response = await Promise.race([gateway.fetch(request), broken]);
    return new Response(response.body?.pipeThrough(new TransformStream(), { signal }), response);
  };
}
