/**
 * A rate-limited logger, for events that other nodes or clients can cause at any rate.
 *
 * Each message has its own limit, and its next line reports how many were suppressed. A message can
 * be limited separately for a bounded number of subjects.
 */
import type { Host, LogFields, LogLevel } from "../kernel/host.ts";

/** The limit for each message. */
export interface LogRate {
  /** Lines that may be written in a row. With more than 1, the rest are written at level `debug`. */
  readonly burst: number;
  /** The time between further lines, in ms. */
  readonly everyMs: number;
}

/** For events that come one at a time in a small cluster, and in floods in a large one. */
export const clusterEvents: LogRate = { burst: 10, everyMs: 10_000 };
/** The maximum number of subjects that are limited separately. */
const maxSubjects = 100;

/** A rate-limited logger. Messages must be constant strings, which keeps its state bounded. */
export class RateLimitedLogger {
  readonly #host: Pick<Host, "now" | "log">;
  readonly #limits = new Map<string, { restedMs: number; left: number }>();
  readonly #rate: LogRate;

  constructor(host: Pick<Host, "now" | "log">, rate: LogRate = { burst: 1, everyMs: 10_000 }) {
    this.#host = host;
    this.#rate = rate;
  }

  /**
   * Logs a line, unless its rate limit is exceeded.
   * @param subject the line's subject, which gets its own limit. It may be untrusted input.
   */
  say(level: LogLevel, message: string, fields: LogFields, subject = ""): void {
    const now = this.#host.now();
    const key = subject === "" ? message : this.#keyOf(message, subject, now);
    const before = this.#limits.get(key);
    const { burst, everyMs } = this.#rate;
    if (before !== undefined && now < before.restedMs - (burst - 1) * everyMs) {
      if (burst > 1) this.#host.log.debug(message, fields);
      return void before.left++;
    }
    this.#limits.set(key, { restedMs: Math.max(now, before?.restedMs ?? now) + everyMs, left: 0 });
    const left = before?.left ?? 0;
    this.#host.log[level](message, left === 0 ? fields : { ...fields, leftOut: left });
  }

  /** Returns the rate limit's key. If there are too many subjects, that is the message alone. */
  #keyOf(message: string, subject: string, now: number): string {
    const key = `${message} ${subject.slice(0, 200)}`;
    if (this.#limits.has(key) || this.#limits.size < maxSubjects) return key;
    for (const [old, { restedMs }] of this.#limits) if (now >= restedMs) this.#limits.delete(old);
    return this.#limits.size < maxSubjects ? key : message;
  }
}
