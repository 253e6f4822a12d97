/** `whenReady` for the results of `node.serve` and `node.host`. */
import {
  abortedError,
  type Capability,
  MycnetError,
  option,
  type OptionRules,
  parseDuration,
  type ReadinessProbe,
  type ReadyOptions,
  type Serving,
  validateOptions,
} from "../../../core/mod.ts";
import type { ServingContext } from "../../../core/node/catalog.ts";
import { startProgressed } from "../../shared/node/start_progress.ts";

const defaultTimeout = "30s";
/** Readiness depends on several plugins, which a reload may replace, so it is polled. In ms. */
const pollMs = 10;
const rules: OptionRules<ReadyOptions> = { timeout: option.delegated, signal: option.signal };

/**
 * Registers like `Program.with`, and adds `whenReady` to the result.
 * @param subject names the registration in errors, e.g. `service "shop"`.
 * @param attach registers with one provider. A result without `notReady` is ready at once.
 */
export function withReadiness<T>(
  context: ServingContext,
  subject: string,
  capability: Capability<T>,
  attach: (provided: T) => AsyncDisposable & ReadinessProbe,
): Serving {
  const { program, isDraining } = context;
  let current: ReadinessProbe | undefined;
  let isDisposed = false;
  const registration = program.with(capability, (provided) => {
    const attached = current = attach(provided);
    return {
      ...attached, // So that the program becomes its owner.
      [Symbol.asyncDispose]: () => {
        if (current === attached) current = undefined;
        return attached[Symbol.asyncDispose]();
      },
    };
  });
  const notReady = (): string | undefined => {
    if (isDisposed) {
      const remedy = "Serve or host it again, and wait for that result.";
      throw new MycnetError("closed", `${subject} was disposed of`, { remedy });
    }
    if (isDraining()) {
      const message = `${subject} takes no calls: this node is draining or has stopped`;
      throw new MycnetError("closed", message);
    }
    if (program.reloading) return "this node is reloading";
    if (current === undefined) return `it is not registered with a "${capability.id}" plugin`;
    return current.notReady?.();
  };
  return {
    whenReady: (options) => untilReady(context, subject, notReady, options ?? {}),
    [Symbol.asyncDispose]: () => {
      isDisposed = true;
      return registration[Symbol.asyncDispose]();
    },
  };
}

async function untilReady(
  { host }: ServingContext,
  subject: string,
  notReady: () => string | undefined,
  options: ReadyOptions,
): Promise<void> {
  validateOptions("whenReady", options, rules);
  const { timeout = defaultTimeout, signal } = options;
  const limitMs = parseDuration(timeout, "timeout");
  let endMs = host.now() + limitMs;
  using _progress = host.on(startProgressed, () => {
    if (options.timeout === undefined) endMs = host.now() + limitMs;
  });
  while (!signal?.aborted) {
    const reason = notReady();
    if (reason === undefined) return;
    const leftMs = endMs - host.now();
    if (leftMs <= 0) {
      throw new MycnetError("timeout", `${subject} was not ready within ${limitMs} ms: ${reason}`, {
        remedy: "Remove that cause, or raise the timeout of whenReady.",
      });
    }
    await host.sleep(Math.min(pollMs, leftMs), signal).catch(() => {});
  }
  throw abortedError(signal);
}
