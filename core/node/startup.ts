/** The phases of a node's start that wait for its application. */
import { errorFields, type Host } from "../mod.ts";

/** Tracks `starting` and `booting` of `NodeControl`. Without an application, neither is ever set. */
export class Startup {
  starting: Promise<void> | undefined;
  #boot: PromiseWithResolvers<void> | undefined;
  readonly #host: Host;

  /** @param readyAfter resolves when the application has started. */
  constructor(host: Host, readyAfter: PromiseLike<unknown> | undefined) {
    this.#host = host;
    if (!readyAfter) return;
    this.#boot = Promise.withResolvers();
    this.starting = new Promise((resolve) => {
      Promise.resolve(readyAfter).then(
        () => resolve(this.starting = undefined),
        (error) => host.log.error("The application failed to start", errorFields(error)),
      );
    });
  }

  get booting(): Promise<void> | undefined {
    return this.#boot?.promise;
  }

  /** Call when all plugins have started. */
  booted(): void {
    const boot = this.#boot;
    if (boot) void this.#host.barrier().then(() => boot.resolve(this.#boot = undefined));
  }
}
