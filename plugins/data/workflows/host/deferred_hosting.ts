/** Hosts a workflow only once the cluster has the format that it needs. */
import { anySignal, codeOf, type ReadinessProbe, textOf } from "../../../../core/mod.ts";
import type { RequiredFormat } from "../../../shared/node/cluster_format.ts";
import type { Connection } from "../requests/connection.ts";

const retryMs = 1000;

/** A hosted type. */
export interface Hosting extends AsyncDisposable, ReadinessProbe {
  /** Why it is not hosted, if that needs an operator. */
  readonly refusal?: string | undefined;
  /** True until it is hosted or refused. */
  readonly isPending?: boolean;
}

/** Waits for a format, because hosting stores the type's settings for good. */
export class DeferredHosting implements Hosting {
  refusal: string | undefined;
  readonly #stopped = new AbortController();
  #hosted: Hosting | undefined;
  #waitsFor = "the cluster's format is not known yet";

  constructor(connection: Connection, required: RequiredFormat, host: () => Hosting) {
    void this.#hostWhenAllowed(connection, required, host);
  }

  get isPending(): boolean {
    return this.#hosted === undefined && this.refusal === undefined;
  }

  notReady(): string | undefined {
    return this.#hosted === undefined ? this.#waitsFor : this.#hosted.notReady?.();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort();
    await this.#hosted?.[Symbol.asyncDispose]();
  }

  async #hostWhenAllowed(
    connection: Connection,
    required: RequiredFormat,
    host: () => Hosting,
  ): Promise<void> {
    const signal = anySignal(this.#stopped.signal, connection.signal);
    while (!signal.aborted) {
      let isAllowed = false;
      try {
        await connection.format.require(required);
        isAllowed = true;
        if (!signal.aborted) this.#hosted = host();
        this.refusal = undefined;
        return;
      } catch (error) {
        this.#waitsFor = textOf(error);
        if (isAllowed) this.refusal = this.#waitsFor;
        else if (codeOf(error) === "not_finalized") {
          this.refusal = `${this.#waitsFor}; until then, leave this change out of the deploy`;
        }
      }
      await connection.host.sleep(retryMs, signal).catch(() => {});
    }
  }
}
