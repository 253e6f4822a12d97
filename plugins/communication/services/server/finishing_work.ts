/** The application's calls that a draining node waits for before it removes any service. */
import type { Host } from "../../../../core/mod.ts";
import type { ServiceServer } from "./server.ts";

/** A withdrawn service, and the end of its drain time. */
interface WithdrawnService {
  readonly name: string;
  readonly untilMs: number;
}

/** The running calls of one drain. */
export class FinishingWork {
  readonly #host: Host;
  readonly #server: ServiceServer;
  readonly #services: readonly { readonly hasCalls: () => boolean; readonly untilMs: number }[];

  constructor(host: Host, server: ServiceServer, services: readonly WithdrawnService[]) {
    this.#host = host;
    this.#server = server;
    this.#services = services.map(({ name, untilMs }) => ({
      hasCalls: server.watchCalls(name),
      untilMs,
    }));
  }

  /** True while a call runs that still has time. */
  get isRunning(): boolean {
    const nowMs = this.#host.now();
    return this.#services.some((it) => nowMs < it.untilMs && it.hasCalls());
  }

  /** Waits for the calls, each within the time of its service. */
  async finish(): Promise<void> {
    const nowMs = this.#host.now();
    const busy = this.#services.filter((it) => it.hasCalls());
    await Promise.all(busy.map((it) => this.#server.waitWhile(it.hasCalls, it.untilMs - nowMs)));
  }
}
