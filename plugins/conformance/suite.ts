/** Turns the rules of a plugin contract into tests. */
import {
  type Capability,
  isPlugin,
  MycnetError,
  option,
  type Plugin,
  textOf,
  validateStrictly,
} from "../../core/mod.ts";
import { Sandbox } from "./sandbox.ts";

/** The external resources of one conformance test. It is disposed of afterwards, if it can be. */
export interface ConformanceFixture {
  /** Merged over the suite's `config`, for example with a server's address. */
  readonly config?: object;
  /** Releases the resources. */
  [Symbol.asyncDispose]?(): PromiseLike<void>;
}

/** The options that every conformance suite takes. */
export interface ConformanceOptions<F extends ConformanceFixture = ConformanceFixture> {
  /** The plugin's configuration. `settings.baseDir` is a new, empty folder in each test. */
  readonly config?: object;
  /** Runs before each test, with that folder, for example to start a server. */
  readonly setup?: (folder: string) => F | Promise<F>;
  /** Declares a test. Default: `Deno.test`, or `test` of `node:test` on Node.js. */
  readonly test?: (name: string, run: () => Promise<void>) => void;
  /** The time after which a test fails, in milliseconds. Default 60,000. */
  readonly timeoutMs?: number;
}

/** Checks, by the sentence that must hold. */
export type Rules<P, F = unknown> = Readonly<
  Record<string, (sandbox: Sandbox<P>, fixture: F | undefined) => Promise<void>>
>;

const optionRules = {
  config: option.object,
  setup: option.function,
  test: option.function,
  timeoutMs: option.number,
};

/** Declares one test per rule. @throws `invalid_argument` unless the plugin provides a `kind`. */
export function declareRules<P, F extends ConformanceFixture>(
  kinds: readonly Capability<unknown>[],
  plugin: Plugin<P>,
  options: ConformanceOptions<F>,
  rules: Rules<P, F>,
): void {
  if (!isPlugin(plugin) || !kinds.some(({ id }) => id === plugin.provides.id)) {
    const message = `this suite takes a plugin that provides "${kinds[0].id}"`;
    throw new MycnetError("invalid_argument", message);
  }
  validateStrictly("a conformance suite", options, optionRules);
  const { config, setup, test = Deno.test, timeoutMs = 60_000 } = options;
  for (const [rule, check] of Object.entries(rules)) {
    test(`${plugin.name} ${rule}`, async () => {
      await using stack = new AsyncDisposableStack();
      const folder = await Deno.makeTempDir({ prefix: "mycnet-test-" });
      stack.defer(() => Deno.remove(folder, { recursive: true }));
      const fixture = await setup?.(folder);
      stack.defer(() => fixture?.[Symbol.asyncDispose]?.());
      const sandbox = new Sandbox(plugin, { ...config, ...fixture?.config }, folder);
      const [cause] = await errorsOf(sandbox, timeoutMs, () => check(sandbox, fixture));
      if (cause === undefined) return;
      const lines = [`"${plugin.name}" breaks the rule "${rule}": ${textOf(cause)}`];
      throw new Error([...lines, ...sandbox.warnings].join("\n"), { cause });
    });
  }
}

/** Runs a check and stops its sandbox. Errors thrown out of callbacks count too. */
async function errorsOf(
  sandbox: Sandbox<unknown>,
  timeoutMs: number,
  check: () => Promise<void>,
): Promise<unknown[]> {
  const errors: unknown[] = [];
  const failed = Promise.withResolvers<void>();
  const fail = (error: unknown): void => {
    errors.push(error ?? new Error("it threw no error value"));
    failed.resolve();
  };
  const onUncaught = (event: ErrorEvent | PromiseRejectionEvent): void => {
    event.preventDefault();
    fail("reason" in event ? event.reason : event.error);
  };
  const events = ["error", "unhandledrejection"] as const;
  for (const type of events) globalThis.addEventListener(type, onUncaught);
  const timer = sandbox.host.after(timeoutMs, () => {
    fail(new Error(`timed out after ${timeoutMs} ms, waiting until ${sandbox.waitingFor}`));
  });
  await Promise.race([check().catch(fail), failed.promise]);
  timer[Symbol.dispose]();
  await sandbox.stop().catch(fail);
  for (const type of events) globalThis.removeEventListener(type, onUncaught);
  return errors;
}
