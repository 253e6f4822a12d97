/**
 * Follows docs/tutorial.md block by block. A block's info string says what a reader does with it:
 *
 * | info string       | action                                                                |
 * | ----------------- | --------------------------------------------------------------------- |
 * | `… file=NAME`     | Writes the file, or edits it if the block is a `diff`.                |
 * | `sh`              | Runs the commands, which must succeed.                                |
 * | `sh terminal=N`   | Presses Ctrl-C in that terminal, and leaves the commands running.     |
 * | `text`            | Finds these lines in the output of the last commands.                 |
 * | `text terminal=N` | Waits for these lines in that terminal.                               |
 * | `text page`       | Waits until the browser lists exactly these items.                    |
 *
 * With `when=healthy`, a block first waits for all three nodes, as the text before it says.
 * The tutorial uses the default ports, so its commands run in a network namespace.
 */
import assert from "node:assert/strict";
import { dirname, join } from "node:path";
import { executablePath } from "../../harness/chromium.ts";
import { Namespaces, namespacesMissing } from "../../harness/namespaces.ts";
import { Child, rootPath } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { Shell } from "./fixture.ts";

/** A fenced code block. */
interface Block {
  readonly language: string;
  readonly file: string | undefined;
  readonly terminal: string | undefined;
  readonly isPage: boolean;
  readonly needsHealth: boolean;
  readonly text: string;
}

const browserProgram = join(import.meta.dirname!, "tutorial_browser.ts");
/** The terminal in which the nodes run. */
const nodeTerminal = "1";
/** The last line that a node, three nodes or a web server print when they have started. */
const readyLine = /^(Press Ctrl-C to stop|Listening on)/;
/** The files that the nodes do not import, and so do not restart for. */
const notImported = ["deno.json", "index.html", "page.ts", "site.ts", "app_test.ts"];
/** The process ids in the tutorial's table of nodes. */
const samplePid = /\b4100\d\b/g;

/** Whether this machine has what {@linkcode followTutorial} needs, or is required to. */
export function canFollowTutorial(): boolean {
  if (Deno.env.get("MYCNET_REQUIRE_SERVERS") === "1") return true;
  return executablePath !== undefined && namespacesMissing() === undefined;
}

function blocksOf(page: string): Block[] {
  return Array.from(
    page.matchAll(/^```(\w+)([^\n]*)\n(.*?)^```$/gms),
    ([, language, info, text]) => ({
      language,
      file: /\bfile=(\S+)/.exec(info)?.[1],
      terminal: /\bterminal=(\S+)/.exec(info)?.[1],
      isPage: info.trim() === "page",
      needsHealth: info.includes("when=healthy"),
      text,
    }),
  );
}

/** Applies one hunk, whose old lines must be in the text exactly once. */
function patched(text: string, diff: string): string {
  const lines = diff.trimEnd().split("\n");
  const without = (sign: string): string =>
    lines.filter((it) => it[0] !== sign).map((it) => `${it.slice(1)}\n`).join("");
  const parts = text.split(without("+"));
  assert.equal(parts.length, 2, `this edit does not fit one place:\n${diff}\nin:\n${text}`);
  return parts.join(without("-"));
}

/** Returns the TypeScript files of the finished application, by name. */
export function tutorialSources(): Map<string, string> {
  const sources = new Map<string, string>();
  const page = Deno.readTextFileSync(`${rootPath}docs/tutorial.md`);
  for (const { file, language, text } of blocksOf(page)) {
    if (!file?.endsWith(".ts")) continue;
    sources.set(file, language === "diff" ? patched(sources.get(file)!, text) : text);
  }
  return sources;
}

/** Finds a printed line in real output. `…` and process ids vary, and a pipe gets fewer spaces. */
function patternOf(line: string): RegExp {
  const parts = line.replace(samplePid, "…").trim().split("…");
  const literal = (part: string): string => part.split(/ +/).map(RegExp.escape).join(" *");
  return new RegExp(parts.map(literal).join(".*"));
}

/** Commands that keep running, in a process group of their own as in a terminal. */
class Terminal implements AsyncDisposable {
  readonly #child: Child;

  constructor(child: Child) {
    this.#child = child;
  }

  get lines(): readonly string[] {
    return this.#child.stdout;
  }

  /** Waits until the program has started, and has not been told of a change since. */
  async whenReady(firstLine = 0): Promise<void> {
    await waitFor("a start", () => this.lines.slice(firstLine), (lines) => {
      const lastChange = lines.findLastIndex((it) => it.endsWith("Restarting the node."));
      return lines.slice(lastChange + 1).some((it) => readyLine.test(it));
    });
  }

  async whenShown(pattern: RegExp): Promise<void> {
    await this.#child.line(`${pattern}`, (line) => pattern.test(line) || undefined);
  }

  /** Presses Ctrl-C. */
  async [Symbol.asyncDispose](): Promise<void> {
    await using child = this.#child;
    try {
      Deno.kill(-child.pid, "SIGINT");
    } catch (error) {
      if (!(error instanceof Deno.errors.NotFound)) throw error;
    }
    await child.ended();
  }
}

/** Someone who has created the project, with terminals and a browser. */
class Reader implements AsyncDisposable {
  readonly #shell: Shell;
  readonly #project: string;
  readonly #network: Namespaces;
  readonly #terminals = new Map<string, Terminal>();
  #browser: Child | undefined;
  #output = "";
  /** Whether the running node restarts when a source file changes. */
  #isWatching = false;
  /** How many lines the nodes' terminal had before the edits that it has yet to act on. */
  #linesBeforeEdit: number | undefined;

  constructor(shell: Shell, project: string, network: Namespaces) {
    this.#shell = shell;
    this.#project = project;
    this.#network = network;
  }

  async follow(block: Block): Promise<void> {
    const { language, file, terminal, text } = block;
    if (block.needsHealth) await this.#awaitHealth();
    if (file !== undefined) return this.#edit(file, block);
    await this.#awaitRestart();
    if (language === "sh") {
      return terminal === undefined ? await this.#run(text) : await this.#start(terminal, text);
    }
    assert.equal(language, "text", "a block of code must name its file");
    const lines = text.trimEnd().split("\n");
    if (block.isPage) return await this.#awaitPage(lines);
    for (const pattern of lines.map(patternOf)) {
      if (terminal === undefined) assert.match(this.#output, pattern);
      else await this.#terminals.get(terminal)!.whenShown(pattern);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await using stack = new AsyncDisposableStack();
    for (const terminal of this.#terminals.values()) stack.use(terminal);
    await stack.use(this.#browser)?.stop();
  }

  get #nodes(): Terminal {
    return this.#terminals.get(nodeTerminal)!;
  }

  /** It is synchronous, so that the node restarts once for the edits of one step. */
  #edit(file: string, { language, text }: Block): void {
    if (this.#isWatching && !notImported.includes(file)) {
      this.#linesBeforeEdit ??= this.#nodes.lines.length;
    }
    const path = join(this.#project, file);
    const content = language === "diff" ? patched(Deno.readTextFileSync(path), text) : text;
    Deno.writeTextFileSync(path, content);
  }

  async #awaitRestart(): Promise<void> {
    if (this.#linesBeforeEdit === undefined) return;
    await this.#nodes.whenReady(this.#linesBeforeEdit);
    this.#linesBeforeEdit = undefined;
  }

  /** The command line that runs a script in the namespace, with the shell's own PATH. */
  #inNetwork(script: string): string[] {
    const path = `PATH=${this.#shell.env.PATH}`;
    const line = ["setsid", "env", path, "bash", "-ec", `exec 2>&1\n${script}`];
    const inside = this.#network.inside("desk", line).flat();
    return ["env", `PATH=${Deno.env.get("PATH")}`, ...inside];
  }

  async #run(script: string): Promise<void> {
    const row = this.#nodes.lines.findLast((it) => /^a +\d+ /.test(it));
    const typed = script.replace("<PID of a>", () => row!.split(/ +/)[1]);
    this.#output = await this.#shell.run(this.#inNetwork(typed), this.#project);
  }

  async #awaitHealth(): Promise<void> {
    await Promise.all(["a", "b", "c"].map((id) =>
      waitFor(
        `node ${id} to be healthy`,
        () => this.#shell.run(this.#inNetwork(`mycnet status --node ${id}`), this.#project),
        (status) => /^status +healthy/m.test(status) && !status.includes("catching up"),
      )
    ));
  }

  async #start(name: string, script: string): Promise<void> {
    await this.#terminals.get(name)?.[Symbol.asyncDispose]();
    const terminal = new Terminal(this.#shell.start(this.#inNetwork(script), this.#project));
    this.#terminals.set(name, terminal);
    if (name === nodeTerminal) this.#isWatching = script.includes("npm run dev");
    await terminal.whenReady();
  }

  async #awaitPage(items: readonly string[]): Promise<void> {
    const line = [Deno.execPath(), "run", "-A", browserProgram, "http://127.0.0.1:8000"];
    this.#browser ??= new Child(...this.#network.inside("desk", line), { cwd: rootPath });
    const { stdout } = this.#browser;
    await waitFor(`the page to list ${items}`, () => stdout.at(-1), (shown) => {
      return shown === JSON.stringify(items);
    });
  }
}

/**
 * Follows the tutorial in the folder of the package's tarball.
 *
 * @param prefix where npm installs the global command.
 */
export async function followTutorial(
  machine: Shell,
  tarball: string,
  prefix: string,
): Promise<void> {
  const [setup, ...blocks] = blocksOf(await Deno.readTextFile(`${rootPath}docs/tutorial.md`));
  const shell = new Shell({
    ...machine.env,
    PATH: `${prefix}/bin:${machine.env.PATH}`,
    npm_config_prefix: prefix,
  });
  // The first block installs packages, which the namespace could not reach.
  const output = await shell.run(["bash", "-ec", `${setup.text}pwd`], dirname(tarball));
  const project = output.split("\n").at(-1)!;
  // The browser's program could not download this there either.
  await new Shell().run([Deno.execPath(), "cache", browserProgram], rootPath);
  // Nor could `deno bundle` fetch its bundler.
  await shell.run(["npx", "deno", "bundle", "--packages=external", "app.ts"], project);

  await using network = await Namespaces.create(["desk"]);
  await using reader = new Reader(shell, project, network);
  for (const block of blocks) {
    await reader.follow(block).catch((cause) => {
      throw new Error(`The tutorial fails at this block:\n${block.text}`, { cause });
    });
  }
}
