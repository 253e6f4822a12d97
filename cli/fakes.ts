/** A fake terminal and runtime for the tests of the command line. */
import { createHost } from "../core/kernel/real_host.ts";
import type { CliIo, CliSignal, CliWriter } from "./io.ts";
import { runCli } from "./mod.ts";
import type { CliRuntime, RunningNode, StartOptions } from "./runtime.ts";

/** A writer that keeps what is written. */
export class FakeWriter implements CliWriter {
  text = "";
  broken = false;
  isTerminal = false;

  write(text: string): void {
    this.text += text;
  }
}

/** An in-memory `CliIo`. */
export class FakeIo implements CliIo {
  readonly stdout = new FakeWriter();
  readonly stderr = new FakeWriter();
  readonly variables: Record<string, string> = {};
  readonly #handlers = new Set<(signal: CliSignal) => void>();
  stdin: ReadableStream<Uint8Array> = input("");
  cwd = "/nonexistent";
  /** Called when a signal handler is added. */
  onHandler: () => void = () => {};

  env(name: string): string | undefined {
    return this.variables[name];
  }

  onSignal(handler: (signal: CliSignal) => void): Disposable {
    this.#handlers.add(handler);
    this.onHandler();
    return { [Symbol.dispose]: () => void this.#handlers.delete(handler) };
  }

  /** Sends a signal, and returns whether it had a handler. */
  signal(signal: CliSignal): boolean {
    for (const handler of [...this.#handlers]) handler(signal);
    return this.#handlers.size > 0;
  }
}

/** Creates standard input from a string. */
export function input(text: string): ReadableStream<Uint8Array> {
  return new Blob([text]).stream();
}

/** A node that only records its stops. */
export class FakeRunningNode implements RunningNode {
  readonly id = "a";
  readonly addresses = ["tls://127.0.0.1:7000"];
  readonly adminAddress = "http://127.0.0.1:7080";
  readonly gossipAddress = "127.0.0.1:7946";
  readonly stops: string[] = [];
  restarting = false;
  readonly #closed = Promise.withResolvers<void>();
  /** `stop` waits for this promise. */
  drain: Promise<void> = Promise.resolve();

  plugins() {
    return [{ id: "tls", plugin: "tls", provides: "transport", startMs: 1.25 }];
  }

  readonly closers: (() => unknown)[] = [];

  beforeStop(close: () => unknown): Disposable {
    this.closers.push(close);
    return new DisposableStack();
  }

  async stop(reason: string): Promise<void> {
    this.stops.push(reason);
    for (const close of this.closers) close();
    await this.drain;
    this.#closed.resolve();
  }

  get closed(): Promise<void> {
    return this.#closed.promise;
  }
}

/** A runtime that records its start options and returns the result of `start`. */
export class FakeRuntime implements CliRuntime {
  readonly version = "0.1.0";
  readonly host = createHost();
  readonly program = (): Promise<string[]> => Promise.resolve(["mycnet"]);
  readonly invocation = { entry: new URL("../mod.ts", import.meta.url).href, isCustom: false };
  readonly starts: StartOptions[] = [];
  start: () => Promise<RunningNode> = () => Promise.resolve(new FakeRunningNode());

  startNode(options: StartOptions): Promise<RunningNode> {
    this.starts.push(options);
    return this.start();
  }

  dialToJoin(): Promise<never> {
    return Promise.reject(new Error("there is no network"));
  }

  schema(): Promise<Record<string, unknown>> {
    return Promise.resolve({ type: "object" });
  }

  plugins(): Promise<never[]> {
    return Promise.resolve([]);
  }

  permissions(config: string | undefined, module?: string): Promise<Record<string, unknown>> {
    return Promise.resolve({ read: [config ?? "none", ...module === undefined ? [] : [module]] });
  }
}

/** The exit code and output of a command line. */
export interface CliResult {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** Runs a command line to its end. */
export async function cli(
  args: readonly string[],
  io: FakeIo = new FakeIo(),
  runtime: CliRuntime = new FakeRuntime(),
): Promise<CliResult> {
  io.stdout.text = io.stderr.text = "";
  const code = await runCli(args, io, runtime);
  return { code, out: io.stdout.text, err: io.stderr.text };
}

/** Runs a test in a temporary folder. */
export async function inFolder(test: (folder: string) => Promise<void>): Promise<void> {
  const folder = await Deno.realPath(await Deno.makeTempDir());
  try {
    await test(folder);
  } finally {
    await Deno.remove(folder, { recursive: true });
  }
}
