/**
 * The demo's child processes.
 *
 * A child exits when its standard input ends, so it cannot outlive its parent. Its output is read
 * in lines of bounded length. The end of its standard error is kept for the message that is shown
 * if it fails.
 */

/** How much of a child's standard error is kept, in characters. */
const maxStderrLength = 8192;

/** One running child. */
export class Child {
  readonly #process: Deno.ChildProcess;
  readonly #input: WritableStreamDefaultWriter<Uint8Array>;
  readonly #reading: Promise<unknown>;
  #stderr = "";
  #ended = false;
  /** Resolves with the exit status once the process is gone and its output read. */
  readonly ended: Promise<Deno.CommandStatus>;

  private constructor(process: Deno.ChildProcess, heard: (report: Report) => void) {
    this.#process = process;
    this.#input = process.stdin.getWriter();
    this.#input.closed.catch(() => {}); // The child has already exited.
    this.#reading = Promise.allSettled([
      (async () => {
        for await (const line of process.stdout.pipeThrough(new TextLineStream())) {
          const report = parseReport(line);
          if (report !== undefined) heard(report);
        }
      })(),
      (async () => {
        for await (const line of process.stderr.pipeThrough(new TextLineStream())) {
          this.#stderr = (this.#stderr + line + "\n").slice(-maxStderrLength);
        }
      })(),
    ]);
    this.ended = process.status.then(async (status) => {
      this.#ended = true;
      await this.#reading;
      await this.#input.abort().catch(() => {});
      return status;
    });
  }

  /** Spawns a child. `command` is the program and its arguments. */
  static start(command: readonly string[], heard: (report: Report) => void): Child {
    const [program, ...args] = command;
    const process = new Deno.Command(program, {
      args,
      stdin: "piped",
      stdout: "piped",
      stderr: "piped",
    }).spawn();
    return new Child(process, heard);
  }

  get pid(): number {
    return this.#process.pid;
  }

  /** The end of the child's standard error. */
  get complaint(): string {
    return this.#stderr.trim();
  }

  get running(): boolean {
    return !this.#ended;
  }

  /** Sends SIGKILL. */
  kill(): void {
    try {
      this.#process.kill("SIGKILL");
    } catch {
      // The child has already exited.
    }
  }

  /** Closes the child's standard input, which makes it finish its work and exit. */
  async finish(): Promise<void> {
    await this.#input.close().catch(() => {});
  }
}

// Reports from a child to its parent: one JSON object a line on standard output. Other output, such
// as a warning from Deno, is ignored.

/** A child is up. */
export interface ReadyReport {
  readonly kind: "ready";
  readonly node: string;
  readonly admin: string | undefined;
}

/** An event about a link or a peer. `at` is wall-clock time in ms. */
export interface EventReport {
  readonly kind: "event";
  readonly at: number;
  /** The type of the node event. */
  readonly type: string;
  /** The node that it is about. */
  readonly about: string;
}

/** The client's statistics since its start, sent several times a second. */
export interface LoadReport {
  readonly kind: "load";
  readonly at: number;
  readonly made: number;
  readonly answered: number;
  readonly retried: number;
  readonly failed: number;
  /** Answers within the last second. */
  readonly perSecond: number;
  /** Latency percentiles over the last second, in ms. */
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** Answers by node since the start. */
  readonly byNode: Readonly<Record<string, number>>;
  readonly links: readonly LinkReport[];
  /** The error of the first failed call, if any failed. */
  readonly firstFailure: string | undefined;
}

/** One link as the client sees it. */
export interface LinkReport {
  readonly node: string;
  readonly type: string;
  readonly transport: string;
  readonly health: string;
  readonly profile: string;
  readonly encryption: string;
  readonly roundTripMs: number | undefined;
}

/** The first response after a node was lost. */
export interface AnswerReport {
  readonly kind: "answer";
  readonly at: number;
  readonly from: string;
  /** `rerouted` if another node responded, `back` if the lost node did. */
  readonly why: "rerouted" | "back";
  /** The node that was lost. */
  readonly about: string;
}

/** The state of a drill's child. Each drill defines the shape. */
export interface StateReport {
  readonly kind: "state";
  readonly state: unknown;
}

/** The child has failed. */
export interface FatalReport {
  readonly kind: "fatal";
  readonly message: string;
}

/** Any report. */
export type Report =
  | ReadyReport
  | EventReport
  | LoadReport
  | AnswerReport
  | StateReport
  | FatalReport;

/** Parses a line. Returns undefined if it is not a report. */
export function parseReport(line: string): Report | undefined {
  if (!line.startsWith("{")) return undefined;
  try {
    const value = JSON.parse(line) as { kind?: unknown };
    const kinds = ["ready", "event", "load", "answer", "state", "fatal"];
    return kinds.includes(value.kind as string) ? value as Report : undefined;
  } catch {
    return undefined;
  }
}

/** Splits at line feeds; a line longer than the bound is cut there and its rest dropped. */
export class TextLineStream extends TransformStream<Uint8Array<ArrayBuffer>, string> {
  /** @param maxLength in characters. Default 1 MiB. */
  constructor(maxLength = 1 << 20) {
    const decoder = new TextDecoder();
    let line = "";
    const add = (text: string) => {
      if (line.length < maxLength) line += text.slice(0, maxLength - line.length);
    };
    super({
      transform(bytes, controller) {
        const parts = decoder.decode(bytes, { stream: true }).split("\n");
        for (let i = 0; i < parts.length; i++) {
          if (i > 0) {
            controller.enqueue(line);
            line = "";
          }
          add(parts[i]);
        }
      },
      flush(controller) {
        add(decoder.decode());
        if (line !== "") controller.enqueue(line);
      },
    });
  }
}
