/** The application's handlers that a draining node waits for before it removes any service. */
import type { Host } from "../../../../core/mod.ts";
import type { ServiceServer } from "./server.ts";

/** The node's handlers other than those of calls. See `core/node/program.ts`. */
export interface OtherHandlers {
  /** Resolves when the handlers of messages, transfers, cron jobs and feeds have ended. */
  readonly ended: Promise<unknown>;
  /** Ends what the others may rely on. It limits its own wait. */
  finishLast(): Promise<void>;
}

/** A withdrawn service, and the end of its drain time. */
interface WithdrawnService {
  readonly name: string;
  readonly untilMs: number;
}

/** The running handlers of one drain. */
export class FinishingWork {
  readonly #host: Host;
  readonly #server: ServiceServer;
  readonly #others: OtherHandlers;
  readonly #services: readonly { readonly hasCalls: () => boolean; readonly untilMs: number }[];
  #areOthersRunning = false;

  constructor(
    host: Host,
    server: ServiceServer,
    services: readonly WithdrawnService[],
    others: OtherHandlers,
  ) {
    this.#host = host;
    this.#server = server;
    this.#others = others;
    this.#services = services.map(({ name, untilMs }) => ({
      hasCalls: server.watchCalls(name),
      untilMs,
    }));
    void this.#watchOthers();
  }

  /** True while a handler runs that still has time. */
  get isRunning(): boolean {
    const nowMs = this.#host.now();
    return this.#areOthersRunning ||
      this.#services.some((it) => nowMs < it.untilMs && it.hasCalls());
  }

  /** Waits for the calls, and then for the handlers that end last. */
  async finish(): Promise<void> {
    const nowMs = this.#host.now();
    const busy = this.#services.filter((it) => it.hasCalls());
    await Promise.all(busy.map((it) => this.#server.waitWhile(it.hasCalls, it.untilMs - nowMs)));
    await this.#others.finishLast();
  }

  async #watchOthers(): Promise<void> {
    // On an idle node they end within this turn, and must not look like work.
    await this.#host.barrier();
    this.#areOthersRunning = true;
    await this.#others.ended;
    this.#areOthersRunning = false;
  }
}
