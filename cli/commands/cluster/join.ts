/**
 * `mycnet join`: makes this machine a node of a cluster, given only a join token.
 *
 * The exchange is in cli/joining/ask.ts, and `JoiningFolder` stores its result. The token is bound
 * to this machine's key from the first response on, so the command can be run again after any
 * failure.
 */
import { isNodeId, type NodeType, type Principal } from "@mycnet/protocols/identity";
import { type JoinToken, parseToken } from "@mycnet/protocols/joining";
import { dirname, join as joinPath, relative, resolve } from "node:path";
import {
  backoffMs,
  discovery,
  formatHostPort,
  MycnetError,
  parseDuration,
  type Permissions,
  readText,
  textOf,
  unquote,
} from "../../../core/mod.ts";
import {
  type JoiningFolder,
  nodesIn,
  openJoiningFolder,
} from "../../../plugins/cluster/identity/joined.ts";
import { hostId } from "../../../plugins/cluster/settings/plugin.ts";
import { pluginsWithout } from "../../chosen_plugins.ts";
import { type Command, type CommandContext, defineCommand, exitCodes } from "../../command.ts";
import {
  type EditableConfig,
  editableConfig,
  withSettings,
  writeConfig,
} from "../../config_edit.ts";
import {
  askToJoin,
  isTransient,
  type JoinSession,
  type RequestedIdentity,
} from "../../joining/ask.ts";
import {
  clientAdminAddress,
  isOwnAddress,
  type PortReservation,
  reservePort,
} from "../../joining/port_reservation.ts";
import { hasStateKey, keyPathVariable } from "../../../plugins/shared/storage/sealing.ts";
import { clusterPaths } from "../../../plugins/shared/storage/state_files.ts";
import { policyToWrite } from "../../joining/policy.ts";
import { serviceUnit } from "../../joining/service.ts";
import { cacheOfUser, closedFolder } from "../../joining/unit_user.ts";
import { writableFolders } from "../../joining/writable_folders.ts";
import { moduleSpecifier, refuseSecondApp } from "../../module.ts";
import { keepOwner } from "../../state_owner.ts";
import { advertisedHost } from "./advertise.ts";
import { withOwnRuntime } from "../../new/link.ts";
import { printable } from "../../output.ts";
import { declaredNode, stateDirOf } from "../../state_folder.ts";
import { projectApp } from "./project_app.ts";

const specs = {
  id: {
    type: "string",
    value: "ID",
    description: "The node's id. Default: from the configuration, or the host name if it is free.",
  },
  advertise: {
    type: "string",
    value: "HOST:PORT",
    description: "The address at which other nodes reach this one, if it is behind NAT.",
  },
  datacenter: {
    type: "string",
    value: "NAME",
    description: "The machine's datacenter, which is written to node.datacenter.",
  },
  rack: {
    type: "string",
    value: "NAME",
    description: "The machine's rack, which is written to node.rack.",
  },
  service: {
    type: "boolean",
    description: "Write a systemd unit that runs the node. A node that exists needs no token.",
  },
  timeout: {
    type: "string",
    value: "TIME",
    description: "How long to retry while the cluster is unreachable. Default: 1m.",
  },
  config: {
    type: "string",
    short: "c",
    value: "FILE",
    description: "The configuration file to write. Default: deno.json.",
  },
  "state-dir": {
    type: "string",
    value: "DIR",
    description: "The state folder. Default: .mycnet next to the configuration file.",
  },
} as const;

type Context = CommandContext<typeof specs>;

/** The backoff while the cluster is unreachable, in ms. */
const backoff = { initial: 500, cap: 5000, least: 0.5 };

/** The outcome of a join. */
interface JoinOutcome {
  readonly node: Principal;
  /** The address at which other nodes reach this one; undefined if unreachable or not checked. */
  readonly reached: string | undefined;
  /** Settings under `mycnet`, by their paths. */
  readonly settings: readonly (readonly [path: string, value: unknown])[];
  /** The value for `plugins.policy`, if the file does not have the cluster's yet. */
  readonly policy?: unknown;
}

/** The node of this machine, once it is configured. */
interface LocalNode extends JoinOutcome {
  /** True if this run of the command has got it a certificate. */
  readonly hasJoined: boolean;
  /** False if other nodes share its configuration file. */
  readonly isAlone: boolean;
}

function missingToken(): MycnetError {
  return new MycnetError("usage", "join: pass the token that `mycnet invite` printed", {
    remedy: "Run `mycnet invite` on a full node of the cluster, then `mycnet join <token>` here. " +
      "For the unit of a node that exists, run `mycnet join --service` in its folder.",
  });
}

/** Returns the token, from the arguments or else the environment, and the application module. */
function parseArguments(
  { positionals, io, options }: Context,
): readonly [JoinToken | undefined, module: string | undefined] {
  const kept = unquote(io.env("MYCNET_JOIN_TOKEN") ?? "") || undefined;
  const isGiven = kept === undefined || unquote(positionals[0] ?? "").startsWith("mycnet_");
  const [text, module] = isGiven ? positionals : [kept, ...positionals];
  if (text === undefined || /\.[cm]?[jt]sx?$/.test(text)) {
    if (!options.service || module !== undefined) throw missingToken();
    return [undefined, text];
  }
  try {
    return [parseToken(unquote(text)), module];
  } catch (error) {
    throw new MycnetError("usage", textOf(error), { remedy: "Copy the whole token again." });
  }
}

/** Sends the join request, and retries transient failures until `--timeout`. */
async function joinWithRetry(
  token: JoinToken,
  wish: RequestedIdentity,
  context: Context,
): Promise<JoinSession> {
  const { runtime, signal, out, options: { timeout = "1m" } } = context;
  const { host } = runtime;
  const untilMs = host.now() + parseDuration(timeout, "--timeout");
  for (let failures = 0;; failures++) {
    try {
      return await askToJoin(token, wish, { runtime, signal });
    } catch (error) {
      const waitMs = backoffMs(backoff, failures, host.random());
      if (!isTransient(error) || host.now() + waitMs > untilMs) throw error;
      if (failures === 0) out.note(`${printable(textOf(error))} Retrying.`);
      await host.sleep(waitMs, signal);
    }
  }
}

/**
 * Reserves the node's port. Returns undefined for a client without a bind address, and if the
 * configured port is 0 or in use.
 */
async function reservePortFor(
  { type }: JoinToken,
  declared: string | undefined,
  { runtime, out }: Context,
): Promise<PortReservation | undefined> {
  if (declared === undefined ? type === "hyphae" : declared.endsWith(":0")) return undefined;
  try {
    return await reservePort(declared, runtime.host);
  } catch (error) {
    if (!(error instanceof Deno.errors.AddrInUse)) throw error;
    out.note(`${declared} is in use, so the check that other nodes can reach it is skipped.`);
    return undefined;
  }
}

/** Returns the seeds and the admin address as settings, unless they would add an unwanted plugin. */
async function pluginSettings(
  file: EditableConfig,
  type: NodeType,
  { seeds, admin }: { readonly seeds: readonly string[]; readonly admin: string | undefined },
  { runtime }: Context,
): Promise<[string, unknown][]> {
  const settings: [string, unknown][] = [];
  const withoutStatic = await pluginsWithout("static", file, runtime, { type });
  // Without any discovery plugin, the node could not find the cluster that it has joined.
  const discoversOtherwise = withoutStatic?.some((it) => it.provides === discovery.id);
  if (!discoversOtherwise) settings.push(["plugins.static.seeds", seeds]);
  const isAdminDeclared = Object(Object(file.value).plugins).admin !== undefined;
  if (admin === undefined || isAdminDeclared) return settings;
  const withoutAdmin = await pluginsWithout("admin", file, runtime, { type });
  if (withoutAdmin === undefined) settings.push(["plugins.admin.bindAddress", admin]);
  return settings;
}

/** Joins, and finds out where others reach this machine. */
async function joinCluster(
  token: JoinToken,
  folder: JoiningFolder,
  file: EditableConfig,
  context: Context,
): Promise<JoinOutcome> {
  const { options: { advertise, id }, out } = context;
  const { privateKey, expired } = folder;
  const declared = declaredNode(file.value);
  const wish = {
    id: id ?? expired?.id ?? declared.id ?? hostId(),
    exact: (id ?? expired) !== undefined,
    expired: expired?.certificate,
    privateKey,
    unanswered: 0,
  };
  using place = await reservePortFor(token, declared.bindAddress, context);
  using joined = await joinWithRetry(token, wish, context).catch(async (error) => {
    if (wish.unanswered === 0) await folder.abandon();
    throw error;
  });
  const { grant, address } = joined;
  await folder.settle(grant);
  const seeds = [...new Set([address, ...grant.seeds.map((it) => it.replace(/^tls:\/\//, ""))])];
  const admin = grant.type === "hyphae" ? clientAdminAddress() : place?.adminAddress;
  const settings = await pluginSettings(file, grant.type, { seeds, admin }, context);
  if (place?.bindAddress !== undefined) settings.push(["node.bindAddress", place.bindAddress]);
  const policy = policyToWrite(grant.policy, file, out);
  if (place === undefined) return { node: grant, reached: undefined, settings, policy };
  const target = advertise ?? formatHostPort("", place.port);
  const reached = await joined.call(target, place.nonce).catch(() => undefined);
  if (advertise !== undefined || (reached !== undefined && !isOwnAddress(reached))) {
    settings.push(["node.advertiseAddress", advertise ?? reached]);
  }
  if (reached === undefined) {
    const where = advertise ?? formatHostPort(grant.seen, place.port);
    const problem = `${address} could not reach this machine at ${where}.`;
    // Other nodes join through a full node, and would dial an advertised address in vain.
    const mustListen = grant.type === "sclerotia" || advertise !== undefined;
    out.note(
      mustListen
        ? `Warning: ${problem} Open that port in the firewall, or pass a reachable address with ` +
          "--advertise. Until then, the node has only outbound links."
        : `${problem} No action is needed: the node dials out, and is called over those links.`,
    );
  }
  return { node: grant, reached, settings, policy };
}

/** Writes the node's settings. A file that several nodes share gets only what holds for all. */
async function writeSettings(
  file: EditableConfig,
  { node: { id }, settings, policy, isAlone }: LocalNode,
  stateDir: string,
  { runtime, options }: Context,
): Promise<void> {
  const folder = dirname(file.path);
  const isNamed = file.value !== undefined && (declaredNode(file.value).id ?? id) === id;
  const own: JoinOutcome["settings"] = [
    ...(isNamed ? [] : [["node.id", id] as const]),
    ...(stateDir === stateDirOf(file)
      ? []
      : [["node.stateDir", relative(folder, stateDir)] as const]),
    ...settings,
  ];
  const shared = Object.entries({
    "node.datacenter": options.datacenter,
    "node.rack": options.rack,
    "plugins.policy": policy,
  }).filter(([, value]) => value !== undefined);
  const all = [...isAlone ? own : [], ...shared];
  if (!isAlone && all.length === 0) return;
  const before = file.text ?? "";
  const after = withSettings(
    isAlone ? withOwnRuntime(before, file.path, runtime.invocation) : before,
    all.map(([path, value]) => ({ path: path.split("."), value })),
  );
  if (after !== before) await writeConfig(file.path, after);
}

/**
 * Returns the node that `--id` or the configuration names among those in the state folder, or else
 * the only one. @throws `usage` if the choice is open.
 */
function chosenNode(
  nodes: readonly Principal[],
  file: EditableConfig,
  { options }: Context,
): Principal | undefined {
  const wanted = options.id ?? declaredNode(file.value).id;
  const named = nodes.find((it) => it.id === wanted);
  if (named !== undefined || options.id !== undefined) return named;
  if (nodes.length <= 1) return nodes[0];
  const ids = nodes.map((it) => it.id).sort().join(", ");
  throw new MycnetError("usage", `--service: the state folder has several nodes: ${ids}`, {
    remedy: "Run `mycnet join --service --id <id>` for each, without a token.",
  });
}

/** Finds the node whose unit is wanted without a token. Its files stay as they are. */
async function existingNode(
  file: EditableConfig,
  stateDir: string,
  context: Context,
): Promise<LocalNode> {
  const nodes = await nodesIn(clusterPaths(stateDir).nodes);
  const node = chosenNode(nodes, file, context);
  if (node === undefined) throw missingToken();
  const local = {
    node,
    reached: undefined,
    settings: [],
    hasJoined: false,
    isAlone: nodes.length === 1,
  };
  await writeSettings(file, local, stateDir, context);
  return local;
}

/** Joins with a token, unless this machine already has, and configures the node. */
async function joinedNode(
  token: JoinToken,
  file: EditableConfig,
  stateDir: string,
  context: Context,
): Promise<LocalNode> {
  const { runtime, options } = context;
  // Asking for a unit never adds a node beside one of its type that `mycnet init` has created.
  const nodes = options.service ? await nodesIn(clusterPaths(stateDir).nodes) : [];
  const alike = nodes.filter((it) => it.type === token.type);
  const hasOwn = alike.some((it) => it.token !== undefined);
  const existing = hasOwn ? undefined : chosenNode(alike, file, context);
  await using _owner = await keepOwner(stateDir);
  using folder = await openJoiningFolder(stateDir, token, runtime.host, options.id, existing?.id);
  const before = folder.joined;
  const outcome = before === undefined
    ? await joinCluster(token, folder, file, context)
    : { node: before, reached: undefined, settings: [] };
  const local = { ...outcome, hasJoined: before === undefined, isAlone: folder.others === 0 };
  await writeSettings(file, local, stateDir, context);
  if (local.hasJoined) await folder.finish();
  return local;
}

/** Returns the state key file for the systemd unit to load, or undefined if there is no key. */
function keyOfService({ io }: Context): string | undefined {
  const path = io.env(keyPathVariable);
  if (path) return resolve(io.cwd, path);
  if (!hasStateKey()) return undefined;
  throw new MycnetError(
    "usage",
    "--service: a systemd service needs the state key in a file",
    {
      remedy:
        `Save the key in a file that only you can read, and set ${keyPathVariable} to its path.`,
    },
  );
}

interface WrittenUnit {
  readonly name: string;
  readonly path: string;
  /** True for a user's unit. */
  readonly own: boolean;
  /** True if it has replaced a unit with other settings, which may be running. */
  readonly isChanged: boolean;
}

/** Writes the systemd unit. */
async function writeService(
  id: string,
  command: readonly string[],
  file: EditableConfig,
  stateDir: string,
  keyFile: string | undefined,
  { io, out, runtime }: Context,
): Promise<WrittenUnit> {
  const isRoot = Deno.uid() === 0;
  const config = io.env("XDG_CONFIG_HOME") ?? joinPath(io.env("HOME") ?? "/", ".config");
  const usual = isRoot ? "/etc/systemd/system" : joinPath(config, "systemd/user");
  const folder = io.env("SYSTEMD_UNIT_PATH")?.split(":")[0] || usual;
  const name = `mycnet-${id}`;
  const path = joinPath(folder, `${name}.service`);
  const home = io.env("XDG_CACHE_HOME") ?? joinPath(io.env("HOME") ?? "/", ".cache");
  const user = isRoot ? (await Deno.stat(stateDir)).uid ?? 0 : undefined;
  let writable: readonly string[] | true = [];
  if (user !== undefined) {
    const { write = [] } = await runtime.permissions(file.path) as Permissions;
    writable = write === true || await writableFolders(write, stateDir, user);
  }
  let cache: string | true = io.env("DENO_DIR") ?? joinPath(home, "deno");
  if (user !== undefined && user !== 0) {
    cache = await cacheOfUser(user, cache) ?? true;
    const closed = await closedFolder(user, [...command, stateDir]);
    if (closed !== undefined) {
      out.note(
        `Warning: the unit runs as user ${user}, who cannot enter ${closed}, so it will not start. ` +
          "Install Deno and the project where that user can read them, and run this command again.",
      );
    }
  }
  const text = serviceUnit({
    id,
    command,
    folder: dirname(file.path),
    stateDir,
    keyFile,
    project: file.value,
    writable,
    user,
    cache: Deno.build.standalone ? undefined : cache,
  });
  await Deno.mkdir(folder, { recursive: true });
  const previous = await readText(path).catch(() => text);
  await Deno.writeTextFile(path, text);
  return { name, path, own: !isRoot, isChanged: previous !== text };
}

async function run(context: Context): Promise<number> {
  const { io, out, runtime, options } = context;
  const [token, module] = parseArguments(context);
  if (options.id !== undefined && !isNodeId(options.id)) {
    throw new MycnetError(
      "usage",
      `--id ${options.id}: expected 1 to 63 characters of a-z 0-9 . _ -`,
    );
  }
  for (const label of ["datacenter", "rack"] as const) {
    const { length } = options[label] ?? "none";
    if (length > 0 && length <= 63) continue;
    throw new MycnetError("usage", `--${label}: expected a name of 1 to 63 characters`);
  }
  if (options.advertise !== undefined) advertisedHost(options.advertise);
  if (module !== undefined) refuseSecondApp(module, runtime.app);
  const specifier = module === undefined ? undefined : await moduleSpecifier(module, io.cwd);
  const file = await editableConfig(io, options.config);
  const given = options["state-dir"];
  const stateDir = given === undefined ? stateDirOf(file) : resolve(io.cwd, given);
  const keyFile = options.service ? keyOfService(context) : undefined;
  const { node, reached, settings, hasJoined, isAlone } = token === undefined
    ? await existingNode(file, stateDir, context)
    : await joinedNode(token, file, stateDir, context);
  // A unit runs only the module that was named, in the configuration's folder.
  const unitModule = io.cwd === dirname(file.path) ? module : specifier;
  const app = options.service ? unitModule : module ?? await projectApp(context);
  const command = [
    "node",
    ...(app === undefined ? [] : [app]),
    ...(options.config === undefined && !options.service ? [] : ["--config", file.path]),
    // If several nodes share the file, this node's settings go on the command line.
    ...(isAlone ? [] : ["--id", node.id, ...settings.flatMap(asOption)]),
  ];
  const service = options.service
    ? await writeService(
      node.id,
      [...await runtime.program(), ...command],
      file,
      stateDir,
      keyFile,
      context,
    )
    : undefined;
  const { id, type, cluster } = node;
  if (out.json) {
    out.value({
      ...{ cluster, id, type, joined: hasJoined, stateDir, config: file.path, command },
      ...(reached === undefined ? {} : { reached }),
      ...(service === undefined ? {} : { service: service.path }),
    });
    return exitCodes.ok;
  }
  const who = `the cluster ${out.style("bold", cluster)} as ${out.style("bold", id)} (${type})`;
  out.line(hasJoined ? `Joined ${who}.` : `This machine has already joined ${who}.`);
  if (reached !== undefined) out.line(`Other nodes reach it at ${reached}.`);
  if (type === "sclerotia" && hasJoined) {
    out.line(
      "To issue and renew certificates, it still needs an intermediate CA. It gets one from a\n" +
        "running node that has ca.key. If that key is offline, run `mycnet certs request` here.",
    );
  }
  if (service !== undefined) out.line(`Its unit is ${printable(service.path)}.`);
  out.line("Next:");
  const program = context.runtime.invocation.command ?? "mycnet";
  if (service === undefined) out.line(`  ${program} ${command.join(" ")}`);
  else for (const it of commandsToStart(service)) out.line(`  ${it}`);
  return exitCodes.ok;
}

function commandsToStart({ name, own, isChanged }: WrittenUnit): string[] {
  const systemctl = own ? "systemctl --user" : "systemctl";
  const reload = [`${systemctl} daemon-reload`, `${systemctl} try-restart ${name}`];
  const linger =
    "loginctl enable-linger   # or the node stops at your logout, and does not start at boot";
  return [...isChanged ? reload : [], `${systemctl} enable --now ${name}`, ...own ? [linger] : []];
}

/** Converts a setting to options of `mycnet node`. */
function asOption([path, value]: JoinOutcome["settings"][number]): readonly string[] {
  if (path === "plugins.static.seeds") {
    return (value as readonly string[]).flatMap((it) => ["--seed", it]);
  }
  if (path === "node.bindAddress") return ["--bind", String(value)];
  return path === "plugins.admin.bindAddress" ? ["--admin", String(value)] : [];
}

export const join: Command = defineCommand({
  summary: "Join this machine to a cluster with a join token.",
  usage: ["join <token> [module] [options]", "join [module] [options]"],
  examples: [
    "join [module] --service --json   # with the token in MYCNET_JOIN_TOKEN",
    "join [module] --service          # only the unit, for a node that exists",
  ],
  details:
    "Pass the token from `mycnet invite` as an argument or in MYCNET_JOIN_TOKEN. It is sent only to a\n" +
    "verified full node of its cluster. After a failure, run the same command again: the token is\n" +
    "bound to this machine from its first use. On a machine that has already joined the command\n" +
    "only renews an expired certificate and saves its options, so it is safe in a boot script.\n\n" +
    "Keys are written to the state folder. The seeds, and the advertised address if the machine is\n" +
    "behind NAT, are written to the `mycnet` key of deno.json. The admitting node tries to connect\n" +
    "back. If it cannot, a worker only dials out, and a full node gets a warning. If that node's\n" +
    "policy confines any node, it is written to deno.json too.",
  options: specs,
  run,
});
