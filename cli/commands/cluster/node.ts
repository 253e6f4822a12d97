/**
 * `mycnet node`: runs a node in this process, with the services of an optional module
 * (../../module.ts).
 *
 * - The first signal drains the node: it announces that it leaves, and finishes its work in flight.
 *   A second signal exits immediately.
 * - With `--exit-with-stdin`, the end of standard input counts as a signal, so that the death of a
 *   supervisor cannot orphan the node.
 * - SIGHUP stops a node that runs in a terminal, and is ignored otherwise (nohup).
 * - Every exit path stops what was started. A node that was asked to restart exits with code 75,
 *   and its supervisor starts it again.
 * - Once the node runs, uncaught errors are logged. Otherwise a handler that leaves a rejected
 *   promise behind would end the process, and all other calls, each time it is called.
 */
import { resolve } from "node:path";
import {
  createLogger,
  errorFields,
  type Host,
  type LogLevel,
  type LogSink,
  MycnetError,
  parseAddress,
  parseDuration,
  parseHostPort,
  RateLimitedLogger,
  textOf,
} from "../../../core/mod.ts";
import { AppResources } from "../../app_resources.ts";
import { type Command, type CommandContext, defineCommand } from "../../command.ts";
import { envFileOptions, envFilePaths, loadEnvFiles, withEnvFiles } from "../../env_files.ts";
import type { CliIo } from "../../io.ts";
import { type LogFormat, logFormats, logLevels, openLog } from "../../logging.ts";
import { loadApp, moduleSpecifier } from "../../module.ts";
import { oneOf } from "../../one_of.ts";
import { exitCodes, type Output } from "../../output.ts";
import type { RunningNode, StartOptions } from "../../runtime.ts";
import { configOf } from "../../state_folder.ts";
import { inspectOptions, openInspector } from "../../inspector.ts";
import { StopRequests } from "../../stop_requests.ts";
import { isSupervised, supervise } from "../../supervisor.ts";
import { numberInGroup } from "../../workers/role.ts";

/** The time after which a module that has not returned causes a warning, in ms. */
const slowModuleMs = 10_000;

const options = {
  config: {
    type: "string",
    short: "c",
    value: "FILE",
    description: "The configuration file. Default: the nearest deno.json with a mycnet key.",
  },
  ...envFileOptions,
  id: {
    type: "string",
    value: "ID",
    description: "Which node to run, if the state folder has several.",
  },
  bind: {
    type: "string",
    value: "HOST:PORT",
    description: "Where to listen; overrides node.bindAddress. Gossip uses port + 946.",
  },
  admin: {
    type: "string",
    value: "HOST:PORT",
    description: "The admin endpoint's address; overrides admin.bindAddress.",
  },
  "port-offset": {
    type: "string",
    value: "N",
    description: "Add N to each configured or default port, for several nodes on a machine.",
  },
  "state-dir": {
    type: "string",
    value: "DIR",
    description: "The state folder; overrides node.stateDir.",
  },
  "memory-limit": {
    type: "string",
    value: "SIZE",
    description: "Overrides node.memoryLimit. With --workers, all processes share it.",
  },
  seed: {
    type: "string",
    multiple: true,
    value: "ADDRESS",
    description: "The address of a seed node, in addition to static.seeds. May be repeated.",
  },
  "log-level": {
    type: "string",
    value: "LEVEL",
    description: "debug, info (default), warn or error.",
  },
  "log-format": { type: "string", value: "FORMAT", description: "text (default) or json." },
  verbose: { type: "boolean", description: "List the plugins and their start-up times." },
  "start-timeout": {
    type: "string",
    value: "TIME",
    description: "How long readiness waits for the module to return. Default: 30s.",
  },
  "exit-with-stdin": { type: "boolean", description: "Stop when standard input ends." },
  supervise: {
    type: "boolean",
    description: "Restart the node after a crash or a restart request (needs --allow-run).",
  },
  workers: {
    type: "string",
    value: "N",
    description: "Also run N workers, and supervise them and the node (needs --allow-run).",
  },
  watch: {
    type: "boolean",
    description: "Restart the node when an imported file changes (needs --allow-run).",
  },
  ...inspectOptions,
} as const;

/** Validates an option's value with `parse`, and returns it unchanged. @throws `usage`. */
function checked(option: string, text: string, parse: (text: string) => unknown): string {
  try {
    parse(text);
    return text;
  } catch (error) {
    throw new MycnetError("usage", `${option}: ${textOf(error)}`);
  }
}

/** The value of `--start-timeout`, in ms. @throws `usage`. */
function startTimeoutOf(text = "30s"): number {
  return parseDuration(checked("--start-timeout", text, parseDuration));
}

/** The value of `--port-offset`. @throws `usage`. */
function portOffsetOf(text: string): number {
  if (/^\d{1,4}$/.test(text)) return Number(text);
  throw new MycnetError("usage", `--port-offset ${JSON.stringify(text)}: expected 0 to 9999`);
}

/** Returns the options that override the configuration file. */
function overridesOf(
  { io, options: given }: CommandContext<typeof options>,
): Pick<StartOptions, "node" | "adminAddress" | "seeds" | "portOffset" | "isLocalWorker"> {
  const { id, bind, admin, seed, "port-offset": offset, "state-dir": stateDir } = given;
  const memoryLimit = given["memory-limit"];
  const isLocalWorker = (numberInGroup(io) ?? 0) > 0;
  const node = {
    ...(isLocalWorker ? { type: "rhizomorph" as const } : {}),
    ...(memoryLimit === undefined ? {} : { memoryLimit }),
    ...(id === undefined ? {} : { id }),
    ...(bind === undefined ? {} : { bindAddress: checked("--bind", bind, parseHostPort) }),
    ...(stateDir === undefined ? {} : { stateDir: resolve(io.cwd, stateDir) }),
  };
  return {
    ...(Object.keys(node).length === 0 ? {} : { node }),
    ...(admin === undefined ? {} : { adminAddress: checked("--admin", admin, parseHostPort) }),
    ...(seed.length === 0 ? {} : { seeds: seed.map((it) => checked("--seed", it, parseAddress)) }),
    ...(offset === undefined ? {} : { portOffset: portOffsetOf(offset) }),
    ...(isLocalWorker ? { isLocalWorker } : {}),
  };
}

/** Logs uncaught errors and unhandled rejections until disposed. */
function logStrayErrors(host: Pick<Host, "now" | "log">): Disposable {
  const undo = new DisposableStack();
  const log = new RateLimitedLogger(host);
  const heard = (event: Event, error: unknown) => {
    event.preventDefault();
    const fields = errorFields(error);
    log.say("error", "Uncaught error or unhandled rejection.", fields, `${fields.error}`);
  };
  const thrown = (event: ErrorEvent) => heard(event, event.error);
  const rejected = (event: PromiseRejectionEvent) => heard(event, event.reason);
  globalThis.addEventListener("error", thrown);
  undo.defer(() => globalThis.removeEventListener("error", thrown));
  globalThis.addEventListener("unhandledrejection", rejected);
  undo.defer(() => globalThis.removeEventListener("unhandledrejection", rejected));
  return undo;
}

/** Prints the node's addresses, after the table of its plugins if `verbose`. JSON always has both. */
function announce(node: RunningNode, out: Output, verbose: boolean): void {
  const plugins = node.plugins();
  if (out.json) {
    const { id, addresses, adminAddress: admin, gossipAddress: gossip } = node;
    const gateway = node.gatewayAddress;
    out.value({ event: "started", id, addresses, admin, gossip, gateway, plugins });
    return;
  }
  if (verbose) {
    out.table(
      ["INSTANCE", "PLUGIN", "PROVIDES", "STARTUP"],
      plugins.map((it) => [it.id, it.plugin, it.provides, `${it.startMs.toFixed(1)} ms`]),
    );
    out.line();
  }
  out.line(`${out.style("green", "running")}  ${out.style("bold", node.id)}`);
  out.line(`listen   ${node.addresses.join(", ") || "on no address (outbound links only)"}`);
  out.line(`gossip   ${node.gossipAddress ?? "off"}`);
  out.line(`admin    ${node.adminAddress ?? "none"}`);
  if (node.gatewayAddress !== undefined) out.line(`gateway  ${node.gatewayAddress}`);
  out.line(out.style("dim", "Press Ctrl-C to stop, or twice to exit immediately."));
}

/** The command line that runs the same node as a child, which ends with this process. */
async function childCommand(context: CommandContext<typeof options>): Promise<string[]> {
  const { runtime, out, positionals } = context;
  const { supervise: _supervise, watch: _watch, workers, ...others } = context.options;
  const given = Object.entries({ ...others, json: out.json, "exit-with-stdin": true });
  const written = given.flatMap(([name, value]) => {
    if (typeof value === "boolean") return value ? [`--${name}`] : [];
    return [value ?? []].flat().map((it) => `--${name}=${it}`);
  });
  const program = await runtime.program({ followsProject: workers !== undefined });
  return [...program, "node", ...positionals, ...written];
}

function isParent({ options: given }: CommandContext<typeof options>): boolean {
  return given.supervise || given.watch || given.workers !== undefined;
}

/** Runs the node as a child of this process, for `--supervise`, `--workers` or `--watch`. */
async function runAsParent(context: CommandContext<typeof options>): Promise<number> {
  const { out, runtime, positionals: [module] } = context;
  const io = withEnvFiles(context.io, context.options);
  const { supervise: supervises, watch: watches, workers: count } = context.options;
  if (supervises && watches) {
    throw new MycnetError("usage", "--watch and --supervise cannot be combined");
  }
  if (count !== undefined && watches) {
    throw new MycnetError("usage", "--watch and --workers cannot be combined", {
      remedy: "Use `mycnet dev --watch --workers <count>`.",
    });
  }
  using requests = new StopRequests(context.io, context.options["exit-with-stdin"]);
  if (count !== undefined) {
    overridesOf(context); // Refuses invalid addresses, before the workers' follow from them.
    const { runGroup } = await import("../../workers/group.ts");
    const positionals = context.positionals.map((it) =>
      URL.canParse(it) ? it : resolve(io.cwd, it)
    );
    return await runGroup({ ...context, io }, {
      count,
      requests,
      commandOf: (own) =>
        childCommand({ ...context, positionals, options: { ...context.options, ...own } }),
    });
  }
  const supervision = {
    command: await childCommand(context),
    host: runtime.host,
    asked: () => requests.next(),
    note: (text: string) => out.note(text),
  };
  if (supervises) return await supervise(supervision);
  const { watch, watchedFiles } = await import("../../watcher.ts");
  const files = watchedFiles(io, module, context.options.config, runtime.invocation);
  if (module !== undefined) await moduleSpecifier(module, io.cwd);
  return await watch({ ...supervision, ...files, envPaths: envFilePaths(io, context.options) });
}

/** The processes of `--workers` share their output, so each names itself in its log. */
function sinkOf({ io, options: given }: CommandContext<typeof options>, sink: LogSink): LogSink {
  if (numberInGroup(io) === undefined) return sink;
  return (level, message, fields) => sink(level, message, { process: given.id, ...fields });
}

/**
 * Resolves at the second request to stop. A process of `--workers` takes one more, because systemd
 * signals it as well as its parent does.
 */
async function secondRequest(
  io: CliIo,
  first: Promise<unknown>,
  requests: StopRequests,
): Promise<undefined> {
  await first;
  if (numberInGroup(io) !== undefined) await requests.next();
  await requests.next();
}

function abortedBy(request: Promise<unknown>): AbortSignal {
  const controller = new AbortController();
  void request.then(() => controller.abort());
  return controller.signal;
}

/** Stops the node, and then the application's resources, which draining calls may still need. */
async function stop(node: RunningNode, reason: string, resources: AppResources): Promise<true> {
  await node.stop(reason).finally(() => resources.close());
  return true;
}

async function run(context: CommandContext<typeof options>): Promise<number> {
  const { io, out, runtime } = context;
  if (isParent(context)) return await runAsParent(context);
  loadEnvFiles(io, context.options);
  const level = oneOf<LogLevel>(context.options["log-level"], logLevels, "--log-level") ?? "info";
  const format = oneOf<LogFormat>(context.options["log-format"], logFormats, "--log-format") ??
    "text";
  const over = overridesOf(context);
  const startMs = startTimeoutOf(context.options["start-timeout"]);
  // Install the signal handlers before anything starts, so that no signal is missed.
  using requests = new StopRequests(io, context.options["exit-with-stdin"]);
  using _inspector = await openInspector(context.options, (text) => out.note(text));
  const file = await configOf(io, context.options.config);
  await using log = await openLog(io.stderr, () => runtime.host.wallTime(), level, format);
  const sink = sinkOf(context, log.sink);

  using resources = new AppResources(runtime.host, (text) => out.note(text));
  const first = requests.next();
  const signal = abortedBy(first);
  const appStarted = Promise.withResolvers<void>();
  const loading = resources.load(() => loadApp(context.positionals[0], io.cwd, runtime.app));
  const starting = loading.then(async (app) => ({
    app,
    node: await runtime.startNode({
      config: file?.path,
      cwd: io.cwd,
      log: sink,
      logLevel: level,
      signal,
      supervised: isSupervised((name) => io.env(name), runtime.invocation.launcherPid ?? Deno.pid),
      ...(app === undefined ? {} : { readyAfter: appStarted.promise }),
      ...over,
    }),
  }));
  starting.catch(() => {}); // Prevents an unhandled rejection if the start is abandoned.
  // One signal during start-up waits for it to finish. A second signal does not.
  const impatient = secondRequest(io, first, requests);
  const started = await Promise.race([starting, impatient]).catch((error) => {
    if (!signal.aborted || error !== signal.reason) throw error;
  });
  if (started === undefined) return exitCodes.interrupted;
  const { node, app } = started;
  using _stray = logStrayErrors({ now: () => runtime.host.now(), log: createLogger(sink) });
  const { id: nodeId } = node; // A stopped node no longer has its id.
  const ending = Promise.race([first, node.closed.then(() => undefined)]);
  try {
    using _patience = runtime.host.after(slowModuleMs, () => {
      out.note(
        "The node is running, but the module's function has not returned: do not await endless " +
          "work in it.",
      );
    });
    using _limit = runtime.host.after(startMs, () => {
      out.note("The module has not returned within --start-timeout; the node now reports ready.");
      appStarted.resolve();
    });
    const ready = (async () => {
      if (app !== undefined) await resources.start(app, node);
      appStarted.resolve();
      return true;
    })();
    // A module that never returns must not keep its node from stopping.
    if (await Promise.race([ready, ending.then(() => false)])) {
      announce(node, out, context.options.verbose);
    }
  } catch (error) {
    await node.stop("its module failed");
    throw error;
  }

  const reason = await ending;
  if (reason !== undefined && !out.json) out.note(`Stopping (${reason}).`);
  const stopped = stop(node, reason ?? "left the cluster", resources);
  stopped.catch(() => {}); // As above.
  const drained = await Promise.race([stopped, impatient]);
  if (drained === undefined) return exitCodes.interrupted;
  if (out.json) out.value({ event: "stopped", id: nodeId, reason: reason ?? "left" });
  return node.restarting ? exitCodes.restart : exitCodes.ok;
}

export const node: Command = defineCommand({
  summary: "Run a node.",
  usage: ["node [module] [options]"],
  examples: [
    "node app.ts",
    "node --watch app.ts",
    "node app.ts --workers 8",
    "node --id b --port-offset 1 --seed 127.0.0.1:7000",
  ],
  details: "The module's default export is a function that receives the node:\n" +
    "export default (node: Node) => { node.serve(greeter, { hello: (name) => `Hello, ${name}` }); };\n\n" +
    "On SIGINT or SIGTERM the node drains and stops; a second signal exits immediately. The\n" +
    "configuration file is reloaded when it changes. An invalid file is reported and ignored.\n" +
    "Exit code 75 asks the supervisor for a restart (see `mycnet rolling-restart`).",
  options,
  handlesSignals: true,
  run,
});
