/**
 * The message names for which one receiver has no more room.
 *
 * A receiver stores the guaranteed messages of a name without a handler. Once that filled the
 * sender's share of its disk, no other name would get through. So it reports the name as `full`
 * early, and the sender holds back new messages of that name until the receiver reports `room`.
 */
import { messageTypeName } from "@mycnet/protocols/frame";
import { type Host, MycnetError, type PeerLink } from "../../../../core/mod.ts";
import type { Contents } from "./contents.ts";

const maxNames = 1000;
/** A report lapses after this time, in case the `room` notice was lost. */
const lapseMs = 3_600_000;

/** A report holds only as long as its link, since a restarted receiver may have the handler. */
interface Report {
  readonly link: PeerLink;
  readonly untilMs: number;
}

/** The names that one receiver has reported as full. */
export class FullNames {
  readonly #host: Pick<Host, "now">;
  readonly #reports = new Map<string, Report>();

  constructor(host: Pick<Host, "now">) {
    this.#host = host;
  }

  /** Records that the name of this message is full. */
  add(link: PeerLink, { type, fields }: Contents): void {
    if (this.#reports.size >= maxNames) this.clear();
    const untilMs = this.#host.now() + lapseMs;
    this.#reports.set(messageTypeName(type, fields.route), { link, untilMs });
  }

  /** Forgets all reports. The receiver repeats those that still hold. */
  clear(): void {
    this.#reports.clear();
  }

  /** True while the report about a name holds. */
  has(name: string): boolean {
    const report = this.#reports.get(name);
    return report !== undefined && report.link.usable && report.untilMs > this.#host.now();
  }

  /** Returns the error for a new message, if its name is full. */
  refusal({ type, fields }: Contents): MycnetError | undefined {
    if (this.#reports.size === 0) return undefined;
    const name = messageTypeName(type, fields.route);
    if (!this.has(name)) return undefined;
    const { id } = this.#reports.get(name)!.link.peer;
    return new MycnetError(
      "overloaded",
      `node "${id}" has no room for more messages "${name}" that wait for a handler`,
      { remedy: `Register a handler on node "${id}", or run \`mycnet outbox delete\` there.` },
    );
  }
}
