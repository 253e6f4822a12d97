/** The gateway's `fetch` handler, for a server of the application's own. */
import type { PublicGateway } from "../../../../core/contracts/gateway.ts";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import { pathOf } from "../http/routes.ts";
import { isHandshake } from "../socket/messages.ts";
import type { Requests } from "./requests.ts";

/** Passes requests to the running gateway. It outlives a restart of the plugin, as the server does. */
export class Mount {
  #requests: Requests;
  #state: "starting" | "running" | "stopping" = "starting";

  constructor(requests: Requests) {
    this.#requests = requests;
  }

  /** Switches to a gateway, which takes requests once the application has started. */
  open(requests: Requests, starting: Promise<void> | undefined): void {
    this.#requests = requests;
    this.#state = starting === undefined ? "running" : "starting";
    void starting?.then(() => {
      if (this.#state === "starting") this.#state = "running";
    });
  }

  /** Refuses further requests to a gateway, which cannot close the application's port. */
  close(requests: Requests): void {
    if (this.#requests === requests) this.#state = "stopping";
  }

  readonly fetch: PublicGateway["fetch"] = (request, info) => {
    const hostname = info?.remoteAddr?.hostname ?? "unknown";
    const closed = this.#state === "running"
      ? undefined
      : new MycnetError("closed", `the gateway is ${this.#state}`);
    return this.#requests.answer(withoutPrefix(request), { remoteAddr: { hostname } }, closed);
  };
}

/** Removes the path under which the gateway is mounted, such as `/api`. */
function withoutPrefix(request: Request): Request {
  const start = pathOf(request.url).search(/\/services(\/|$)|\/readyz$/);
  // Deno upgrades only the request that it has made, and a handshake's path is not read.
  if (start <= 0 || isHandshake(request)) return request;
  const url = new URL(request.url);
  url.pathname = pathOf(request.url).slice(start);
  const { method, headers, body, signal } = request;
  return new Request(url, { method, headers, body, signal });
}
