/**
 * The application-level health check of a service, such as whether its database answers.
 *
 * Links show that a node is up, and circuit breakers that calls fail. Only the application can
 * report a problem before calls fail. The serving node runs the check and publishes the result in
 * its directory record, so callers do no checking of their own. The status comes from
 * protocols/health.ts, so it neither flaps nor changes after a single failure, and it rewrites the
 * record at most once in a few seconds.
 *
 * The first check runs at once, and the service is not ready until one has passed. Earlier failures
 * are part of starting, and do not count against its later health.
 */
import { shorten } from "@mycnet/protocols/text";
import { type HealthLimits, HealthTracker } from "@mycnet/protocols/health";
import {
  abortSafely,
  asPromise,
  errorFields,
  type HealthReport,
  type Host,
  inCleanContext,
  MycnetError,
  repeatEvery,
  type ServeOptions,
  textOf,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { maxReason } from "../../../shared/calls/service_record.ts";

/** The settings of service health checks. */
export interface CheckSettings {
  readonly intervalMs: number;
  readonly timeoutMs: number;
  readonly failureThreshold: number;
}

interface ServiceCheckDependencies {
  readonly host: Host;
  readonly settings: () => CheckSettings;
  readonly check: NonNullable<ServeOptions["check"]>;
  /** Called when the service becomes ready, or its health changes. */
  readonly changed: () => void;
}

/** Runs a service's health check on this node periodically. */
export class ServiceCheck implements Disposable {
  /** The current problem; undefined while the service is healthy. */
  trouble: HealthReport | undefined;
  /** True once a check has passed. */
  ready = false;
  #disposed = false;
  readonly #deps: ServiceCheckDependencies;
  readonly #tracker: HealthTracker;
  readonly #beat: Disposable;
  /** Aborts the running check. Stays set until the check returns, even after its timeout. */
  #running: AbortController | undefined;

  constructor(deps: ServiceCheckDependencies) {
    this.#deps = deps;
    const { host, settings } = deps;
    const limits = (): HealthLimits => {
      const { timeoutMs, failureThreshold } = settings();
      return { maxLatencyMs: timeoutMs, maxLoss: 0.01, failureThreshold };
    };
    this.#tracker = new HealthTracker(limits);
    this.#beat = withoutCallContext(() =>
      repeatEvery(host, () => settings().intervalMs, () => void this.#ask())
    );
    // Not inside `serve`: the check may use variables that the program sets right after it.
    withoutCallContext(() => queueMicrotask(() => void this.#ask()));
  }

  [Symbol.dispose](): void {
    this.#disposed = true;
    this.#beat[Symbol.dispose]();
    this.#abort(new MycnetError("closed", "the service is no longer served"));
  }

  async #ask(): Promise<void> {
    if (this.#disposed) return;
    // A check that ignores its signal must not run twice at once.
    if (this.#running !== undefined) {
      return this.#failed("its previous health check is still running");
    }
    const { host, settings, check } = this.#deps;
    const { timeoutMs } = settings();
    const running = this.#running = new AbortController();
    const beganMs = host.now();
    using _late = host.after(timeoutMs, () => {
      const message = `its health check timed out after ${timeoutMs} ms`;
      this.#abort(new MycnetError("timeout", message));
      this.#failed(message);
    });
    try {
      await asPromise(inCleanContext(() => check({ signal: running.signal })));
      if (!running.signal.aborted) this.#passed(host.now() - beganMs);
    } catch (error) {
      if (!running.signal.aborted) this.#failed(textOf(error));
    } finally {
      this.#running = undefined;
    }
  }

  #abort(reason: MycnetError): void {
    if (this.#running === undefined) return;
    abortSafely(
      this.#running,
      reason,
      (error) =>
        this.#deps.host.log.error(
          "Abort listener of a service health check threw.",
          errorFields(error),
        ),
    );
  }

  #passed(tookMs: number): void {
    this.#tracker.passed(tookMs);
    if (this.ready) return this.#report(undefined);
    this.ready = true;
    this.trouble = undefined;
    this.#deps.changed();
  }

  #failed(reason: string): void {
    if (this.#disposed) return;
    if (this.ready) {
      this.#tracker.failed();
      return this.#report(reason);
    }
    const isFirst = this.trouble === undefined;
    this.trouble = { status: "unhealthy", reason: shorten(reason, maxReason) };
    if (isFirst) this.#deps.changed();
  }

  #report(reason = this.#tracker.reason): void {
    const { status } = this.#tracker;
    if (status === (this.trouble?.status ?? "healthy")) return;
    this.trouble = status === "healthy"
      ? undefined
      : { status, reason: reason && shorten(reason, maxReason) };
    this.#deps.changed();
  }
}
