/** Lets health say which work this node has been refusing as `overloaded`. */
import { type HealthReport, type Host, type Topic, topic } from "../../../core/mod.ts";

/** Emitted for each refusal, with the kind of work, such as `calls of shop/buy`. No user's data. */
export const workRefused: Topic<string> = topic("overload.refused");

/** Health names a kind of work once it has been refused for this long, in ms. */
const lastingMs = 10_000;
/** A pause of this length between two refusals ends an overload, in ms. */
const pauseMs = 5000;
const maxKinds = 256;
const namedKinds = 5;

/** The refusals of one kind of work since their last pause. */
interface Overload {
  readonly sinceMs: number;
  latestMs: number;
  count: number;
}

/** Follows {@linkcode workRefused} until it is disposed. */
export class RefusedWork implements Disposable {
  readonly #host: Pick<Host, "now">;
  readonly #overloads = new Map<string, Overload>();
  readonly #listener: Disposable;

  constructor(host: Pick<Host, "now" | "on">) {
    this.#host = host;
    this.#listener = host.on(workRefused, (kind) => this.#note(kind));
  }

  #note(kind: string): void {
    const nowMs = this.#host.now();
    const overload = this.#overloads.get(kind);
    if (overload !== undefined && nowMs - overload.latestMs < pauseMs) {
      overload.latestMs = nowMs;
      overload.count++;
      return;
    }
    this.#forgetEnded(nowMs);
    if (this.#overloads.size >= maxKinds) return;
    this.#overloads.set(kind, { sinceMs: nowMs, latestMs: nowMs, count: 1 });
  }

  #forgetEnded(nowMs: number): void {
    for (const [kind, { latestMs }] of this.#overloads) {
      if (nowMs - latestMs >= pauseMs) this.#overloads.delete(kind);
    }
  }

  /** Names the kinds with the most refusals. New code or more nodes may be the remedy. */
  health(): HealthReport {
    this.#forgetEnded(this.#host.now());
    const kinds = [...this.#overloads]
      .filter(([, it]) => it.latestMs - it.sinceMs >= lastingMs)
      .sort(([, a], [, b]) => b.count - a.count)
      .map(([kind]) => kind);
    if (kinds.length === 0) return { status: "healthy" };
    const others = kinds.length > namedKinds ? ` and ${kinds.length - namedKinds} more kinds` : "";
    const reason = `overloaded for over ${lastingMs / 1000} s, and refusing some ` +
      `${kinds.slice(0, namedKinds).sort().join(", ")}${others}; add capacity, or send less`;
    return { status: "degraded", reason, allowsDeploy: true };
  }

  [Symbol.dispose](): void {
    this.#listener[Symbol.dispose]();
  }
}
