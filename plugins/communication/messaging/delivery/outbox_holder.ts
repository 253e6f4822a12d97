/** Keeps a node from leaving with guaranteed messages that were never handled. */
import type { Absence, Handover, Holder, Holding, Host } from "../../../../core/mod.ts";
import type { NodeDelivery } from "./delivery.ts";

/** A recipient that acknowledges nothing for this long is an obstacle, in ms. */
const stalledMs = 5000;

/** The outbox and the dead letters as a holder. They are on disk, so a restart does no harm. */
export class OutboxHolder implements Holder {
  readonly stage = "output";
  readonly #host: Host;
  readonly #delivery: NodeDelivery;
  readonly #isEphemeral: boolean;
  /** When a leave began. The node keeps sending, so later messages wait for the drain at its end. */
  #leaveMs = Infinity;

  /** @param isEphemeral true if the disk may not outlive a stop. */
  constructor(host: Host, delivery: NodeDelivery, isEphemeral: boolean) {
    this.#host = host;
    this.#delivery = delivery;
    this.#isEphemeral = isEphemeral;
  }

  holdings(absence: Absence): Holding[] {
    return absence === "short" ? [] : [...this.#undelivered(), ...this.#deadLetters()];
  }

  async handOver({ operation, timeoutMs, signal }: Handover): Promise<void> {
    const mayNotReturn = operation === "drain" || (operation === "stop" && this.#isEphemeral);
    if (mayNotReturn) await this.#delivery.delivered(timeoutMs);
    if (operation !== "leave") return;
    this.#leaveMs = this.#host.now();
    signal.addEventListener("abort", () => this.#leaveMs = Infinity);
  }

  #undelivered(): Holding[] {
    const nowMs = this.#host.now();
    const backlogs = this.#delivery.backlogs().filter((it) => it.oldestMs <= this.#leaveMs);
    return backlogs.map(({ node, messages, progressMs }) => ({
      name: `${count(messages, "guaranteed message")} for "${node}"`,
      obstacle: nowMs - progressMs < stalledMs
        ? undefined
        : `"${node}" does not take its guaranteed messages; start it, or discard them with ` +
          `\`mycnet outbox drop ${node}\` on the node that leaves`,
    }));
  }

  #deadLetters(): Holding[] {
    const letters = this.#delivery.deadLetters(0).count;
    if (letters === 0) return [];
    const name = count(letters, "dead letter");
    const blocker = `only this node has ${name}; run \`mycnet outbox retry all\` or ` +
      "`mycnet outbox delete all` on it";
    return [{ name, blocker }];
  }
}

function count(amount: number, noun: string): string {
  return `${amount} ${noun}${amount === 1 ? "" : "s"}`;
}
