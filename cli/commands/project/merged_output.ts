/** Prints the output of the nodes of `mycnet dev` line by line, and their addresses once all run. */
import { stripVTControlCharacters } from "node:util";
import { jsonFields, raceTimeout } from "../../../core/mod.ts";
import { AdminClient } from "../../admin_client.ts";
import { adminTokenPath, readToken } from "../../../plugins/shared/http/token_files.ts";
import type { CommandContext, OptionSpecs } from "../../command.ts";
import { TextLineStream } from "../../demo/children.ts";
import { printable, type Style } from "../../output.ts";
import { endGroup } from "../../supervisor.ts";
import { dashboardAddress } from "../monitoring/dashboard.ts";

/** How long output is awaited after a node's exit, in ms. A process it left may hold the pipe. */
const lastOutputMs = 2000;
const colours: readonly Style[] = ["cyan", "yellow", "green"];

type Context = Pick<CommandContext<OptionSpecs>, "out" | "runtime" | "signal">;

/** A node that has started. */
interface StartedNode {
  readonly id: string;
  readonly pid: number;
  readonly admin: string | undefined;
  readonly gateway: string | undefined;
}

function textOrUndefined(value: unknown): string | undefined {
  return typeof value === "string" ? value : undefined;
}

/** The output of all nodes, which run with `--json`. */
export class MergedOutput {
  readonly #context: Context;
  readonly #ids: readonly string[];
  readonly #stateDir: string;
  readonly #running = new Map<string, StartedNode>();

  constructor(context: Context, ids: readonly string[], stateDir: string) {
    this.#context = context;
    this.#ids = ids;
    this.#stateDir = stateDir;
  }

  /** Prints a line after its node's id. */
  print(id: string, line: string): void {
    const { out } = this.#context;
    if (out.json) return out.value({ event: "output", node: id, line });
    const prefix = out.style(colours[this.#ids.indexOf(id) % colours.length], `${id} |`);
    out.line(`${prefix} ${printable(stripVTControlCharacters(line))}`);
  }

  /** Prints a node's output until it has exited, and ends the processes that it left behind. */
  async read(id: string, child: Deno.ChildProcess): Promise<void> {
    const readLines = async (stream: Deno.ChildProcess["stdout"]): Promise<void> => {
      for await (const line of stream.pipeThrough(new TextLineStream())) {
        this.#handleLine(id, child.pid, line);
      }
    };
    const reading = Promise.allSettled([readLines(child.stdout), readLines(child.stderr)]);
    await child.status;
    endGroup(child);
    await raceTimeout<unknown>(this.#context.runtime.host, lastOutputMs, reading, () => {});
    this.#running.delete(id);
  }

  #handleLine(id: string, pid: number, line: string): void {
    const fields = /^\{"(event|error)":/.test(line) ? jsonFields(line) : {};
    const { message, remedy } = Object(fields.error);
    if (fields.event === "started" && fields.id === id) {
      const admin = textOrUndefined(fields.admin);
      this.#running.set(id, { id, pid, admin, gateway: textOrUndefined(fields.gateway) });
      if (this.#running.size === this.#ids.length) void this.#announce();
    } else if (fields.event === "stopped" && fields.id === id) {
      this.print(id, "Stopped.");
    } else if (typeof message === "string" && typeof remedy === "string") {
      for (const it of `error: ${message}`.split("\n")) this.print(id, it);
      if (remedy !== "") this.print(id, `  ${remedy}`);
    } else {
      this.print(id, line);
    }
  }

  async #announce(): Promise<void> {
    const { out } = this.#context;
    const nodes = this.#ids.map((id) => this.#running.get(id)!);
    const dashboard = await this.#dashboardOf(nodes[0]);
    if (out.json) return out.value({ event: "started", nodes, dashboard });
    out.line();
    out.table(
      ["NODE", "PID", "GATEWAY", "ADMIN"],
      nodes.map((it) => [it.id, `${it.pid}`, it.gateway ?? "none", it.admin ?? "none"]),
    );
    out.line();
    if (dashboard !== undefined) out.line(`Dashboard: ${printable(dashboard)}`);
    out.line(out.style("dim", "Press Ctrl-C to stop, or twice to exit immediately."));
  }

  /** Returns a sign-in URL, or the plain address if the node's token is not in its usual file. */
  async #dashboardOf({ id, admin }: StartedNode): Promise<string | undefined> {
    if (admin === undefined) return undefined;
    const { runtime: { host }, signal } = this.#context;
    try {
      const token = await readToken(host, adminTokenPath(this.#stateDir, id));
      return await dashboardAddress(new AdminClient({ address: admin, token }, host, signal));
    } catch {
      return admin;
    }
  }
}
