/**
 * `mycnet init`: creates a cluster's identity on this machine and the `mycnet` key in deno.json.
 * Later runs add nodes to the cluster.
 */
import { dirname, relative, resolve } from "node:path";
import { nodeTypes } from "@mycnet/protocols/identity";
import type { NodeType } from "@mycnet/protocols/identity";
import { didYouMean, MycnetError } from "../../../core/mod.ts";
import { clusterPaths, ignoreFolder } from "../../../plugins/shared/storage/state_files.ts";
import { hasKeys, hostId } from "../../../plugins/cluster/settings/plugin.ts";
import {
  initCluster,
  type InitResult,
  type NewNode,
} from "../../../plugins/cluster/identity/authority.ts";
import { type Command, type CommandContext, defineCommand, tagsIn } from "../../command.ts";
import { exitCodes, type Output } from "../../output.ts";
import {
  type EditableConfig,
  editableConfig,
  type Setting,
  withSettings,
  writeConfig,
} from "../../config_edit.ts";
import { advertisedHost } from "./advertise.ts";
import { withOwnRuntime } from "../../new/link.ts";
import { startOptions } from "../../port_offset.ts";
import { declaredNode, stateDirOf } from "../../state_folder.ts";
import { keepOwner } from "../../state_owner.ts";
import { projectApp } from "./project_app.ts";

const specs = {
  cluster: {
    type: "string",
    value: "ID",
    description: "The cluster's id. Default: mycnet-<random number>.",
  },
  id: { type: "string", value: "ID", description: "The node's id. Default: the host name." },
  type: {
    type: "string",
    value: "TYPE",
    description: "sclerotia (full node, default), rhizomorph (worker) or hyphae (client).",
  },
  nodes: {
    type: "string",
    value: "LIST",
    description: "Create several nodes: a count, or ids with optional types: a,b:rhizomorph.",
  },
  host: {
    type: "string",
    multiple: true,
    value: "NAME",
    description: "Another DNS name or IP address for the certificates. May be repeated.",
  },
  advertise: {
    type: "string",
    value: "HOST:PORT",
    description: "The address at which other nodes reach this one, if it is behind NAT.",
  },
  tag: {
    type: "string",
    multiple: true,
    value: "K=V",
    description: "A tag in the nodes' certificates, for policies. May be repeated.",
  },
  "state-dir": {
    type: "string",
    value: "DIR",
    description: "The state folder. Default: .mycnet next to the configuration file.",
  },
  config: {
    type: "string",
    short: "c",
    value: "FILE",
    description: "The configuration file to write. Default: deno.json.",
  },
  force: {
    type: "boolean",
    description: "Renew the certificates of existing nodes, keeping their keys.",
  },
  "if-missing": {
    type: "boolean",
    description: "Do nothing if the state folder already contains a cluster.",
  },
  "renew-authority": {
    type: "boolean",
    description: "Renew the root CA with its current key. Issued certificates stay valid.",
  },
} as const;

type Options = CommandContext<typeof specs>["options"];

/** The largest count for `--nodes`. A list of ids may be longer. */
const maxCount = 100;

function usage(message: string): MycnetError {
  return new MycnetError("usage", message);
}

function typeOf(text: string, option: string): NodeType {
  const found = nodeTypes.find((it) => it === text);
  if (found !== undefined) return found;
  throw usage(
    `${option} ${JSON.stringify(text)}: must be ${nodeTypes.join(", ")}${
      didYouMean(text, nodeTypes)
    }`,
  );
}

/** Returns the names for the certificates, which include the advertised host. */
function namesOf({ host, advertise, nodes }: Options): readonly string[] {
  if (advertise === undefined) return host;
  if (nodes !== undefined) {
    throw usage("--advertise cannot be combined with --nodes: it is the address of one node");
  }
  return [...new Set([...host, advertisedHost(advertise)])];
}

/** Returns the nodes that the options ask for, with defaults from the configuration. */
function wantedNodes(
  options: Options,
  declared: ReturnType<typeof declaredNode>,
): readonly NewNode[] {
  const { id, type = declared.type, nodes } = options;
  const names = namesOf(options);
  // Renewed nodes keep their tags unless `--tag` is given.
  const tags = options.tag.length === 0 ? {} : { tags: tagsIn(options.tag) };
  // Without a type, a renewed node keeps its own.
  const usual = type === undefined ? undefined : typeOf(type, "--type");
  if (options["renew-authority"] && id === undefined && nodes === undefined) return [];
  if (nodes === undefined) {
    return [{ id: id ?? declared.id ?? hostId(), type: usual, names, ...tags }];
  }
  if (id !== undefined) {
    throw usage("--id cannot be combined with --nodes: list the ids in --nodes");
  }
  if (/^\d+$/.test(nodes)) {
    const count = Number(nodes);
    if (count < 1 || count > maxCount) throw usage(`--nodes ${nodes}: expected 1 to ${maxCount}`);
    return Array.from(
      { length: count },
      (_, at) => ({ id: `node-${at + 1}`, type: usual, names, ...tags }),
    );
  }
  return nodes.split(",").map((entry) => {
    const [name, own, ...rest] = entry.trim().split(":");
    if (name === "" || rest.length > 0) {
      throw usage(`--nodes ${JSON.stringify(entry)}: expected id or id:type, separated by commas`);
    }
    const type = own === undefined ? usual : typeOf(own, "--nodes");
    return { id: name, type, names, ...tags };
  });
}

/**
 * Returns the settings that `mycnet node` needs to find the new identity.
 *
 * A file without the `mycnet` key gets it, with the node's id if one node was created. A file that
 * has the key may be shared by many machines, so no id is written to it. `--id` then chooses among
 * the nodes of a state folder.
 * @param stateDir the state folder, or undefined if the file already selects it.
 */
function settingsFor(
  { nodes }: InitResult,
  value: unknown,
  stateDir: string | undefined,
  advertiseAddress: string | undefined,
): readonly Setting[] {
  const node = {
    // The node's type is in its certificate.
    ...(nodes.length === 1 && value === undefined ? { id: nodes[0].id } : {}),
    ...(stateDir === undefined ? {} : { stateDir }),
    ...(advertiseAddress === undefined ? {} : { advertiseAddress }),
  };
  const settings = Object.entries(node).map(([key, it]) => ({ path: ["node", key], value: it }));
  // The key must exist even if there is nothing to set.
  return settings.length === 0 && value === undefined ? [{ path: ["node"], value: {} }] : settings;
}

/** Counts the nodes in a state folder. */
async function countNodes(stateDir: string): Promise<number> {
  let count = 0;
  for await (const { isDirectory } of Deno.readDir(clusterPaths(stateDir).nodes)) {
    if (isDirectory) count++;
  }
  return count;
}

/** Prints the steps that follow the renewal of the root CA. */
function printRenewed(
  { cluster, caPath, caExpiresAt }: InitResult,
  cwd: string,
  out: Output,
): void {
  const until = new Date(caExpiresAt).toISOString().slice(0, 10);
  out.line(`Renewed the root CA of the cluster ${out.style("bold", cluster)} until ${until}.`);
  out.line(
    `Copy ${displayPath(caPath, cwd)} to the state folder of every machine. Running nodes reload ` +
      "it and keep their certificates.",
  );
}

/** Formats a path relative to `cwd` if it is inside it. */
function displayPath(path: string, cwd: string): string {
  const near = relative(cwd, path);
  return near === "" ? "." : near.startsWith("..") ? path : near;
}

/** Prints the commands that start the nodes. */
async function printNextSteps(
  result: InitResult,
  file: EditableConfig,
  stateDir: string,
  context: CommandContext<typeof specs>,
): Promise<void> {
  const { io, out, options, runtime } = context;
  const config = options.config === undefined ? "" : ` --config ${displayPath(file.path, io.cwd)}`;
  const made = result.nodes.filter(({ created }) => created);
  const all = await countNodes(stateDir);
  const earlier = all - made.length;
  const isAlone = result.nodes.length === 1 && (file.value === undefined || all === 1);
  const usual = declaredNode(file.value).id ?? (isAlone ? result.nodes[0].id : undefined);
  const over = new Map(startOptions(made, earlier, file.value).map((it, at) => [made[at].id, it]));
  const app = await projectApp(context);
  const start = app === undefined ? "node" : `node ${app}`;
  const { command = "mycnet" } = runtime.invocation;
  for (const { id } of result.nodes.slice(0, 10)) {
    const options = [...(id === usual ? [] : ["--id", id]), ...over.get(id) ?? []];
    out.line([`  ${command} ${start}${config}`, ...options].join(" "));
  }
  if (result.nodes.some(({ type }) => type !== "hyphae")) {
    const key = displayPath(result.gossipKeyringPath, io.cwd);
    out.line(
      out.style("dim", `Gossip uses the node's port plus 946. Its encryption key is in ${key}.`),
    );
  }
  if (earlier + made.length > 1) {
    out.line(
      out.style("dim", "A node on its own machine needs no --port-offset."),
    );
  }
}

async function run(context: CommandContext<typeof specs>): Promise<number> {
  const { io, out, runtime, options } = context;
  const file = await editableConfig(io, options.config);
  const folder = dirname(file.path);
  const declared = declaredNode(file.value);
  const nodes = wantedNodes(options, declared);
  const { cluster = declared.cluster } = options;
  const given = options["state-dir"];
  const usualDir = stateDirOf(file);
  const stateDir = given === undefined ? usualDir : resolve(io.cwd, given);
  if (options["if-missing"] && await hasKeys(stateDir)) {
    if (out.json) out.value({ created: false, nodes: [], config: file.path });
    return exitCodes.ok;
  }

  await using _owner = await keepOwner(stateDir);
  const result = await initCluster({
    stateDir,
    nodes,
    host: runtime.host,
    renew: options.force,
    renewAuthority: options["renew-authority"],
    ...(cluster === undefined ? {} : { cluster }),
  });
  await ignoreFolder(stateDir);
  const elsewhere = stateDir === usualDir ? undefined : relative(folder, stateDir);
  const settings = settingsFor(result, file.value, elsewhere, options.advertise);
  const before = file.text ?? "";
  const after = withSettings(withOwnRuntime(before, file.path, runtime.invocation), settings);
  if (after !== before) await writeConfig(file.path, after);

  if (out.json) {
    out.value({ ...result, config: file.path });
    return exitCodes.ok;
  }
  if (options["renew-authority"]) printRenewed(result, io.cwd, out);
  if (nodes.length === 0) return exitCodes.ok;
  const verb = result.created ? "Created" : "Extended";
  out.line(
    `${verb} the cluster ${out.style("bold", result.cluster)} in ${displayPath(stateDir, io.cwd)}`,
  );
  out.line();
  out.table(
    ["NODE", "TYPE", "CERTIFICATE EXPIRES", ""],
    result.nodes.map((it) => [
      it.id,
      it.type,
      new Date(it.expiresAt).toISOString().slice(0, 10),
      it.created ? "new" : "renewed",
    ]),
  );
  out.line();
  if (result.nodes.some(({ expiresAt }) => expiresAt === result.caExpiresAt)) {
    out.line(
      "They expire with the root CA. Before then, run `mycnet init --renew-authority`, then " +
        "renew the nodes with --force.",
    );
  }
  out.line(`${after === before ? "" : `Updated ${displayPath(file.path, io.cwd)}. `}Next:`);
  await printNextSteps(result, file, stateDir, context);
  return exitCodes.ok;
}

export const init: Command = defineCommand({
  summary: "Create a cluster on this machine, or add nodes to it.",
  usage: ["init [options]"],
  examples: [
    "init --id web-1 --type rhizomorph",
    "init --nodes a:sclerotia,b:rhizomorph",
    "init --id web-1 --force",
    "init --renew-authority",
  ],
  details:
    "Creates the cluster's root CA and gossip key, and each node's key, certificate and admin token.\n" +
    "Only your user can read them. Adds the `mycnet` key to deno.json, keeping its comments. Existing\n" +
    "files are not overwritten. Gossip uses the node's port plus 946: 7946 for the default 7000.\n\n" +
    "A node certificate is valid for one year and the root CA for ten; no certificate outlives the\n" +
    "CA. --force renews a node's certificate. --renew-authority renews the CA with its current key,\n" +
    "so issued certificates stay valid. Run both where the cluster was created, then copy cert.pem\n" +
    "to its node, or ca.pem to every machine. Running nodes reload the new files.",
  options: specs,
  run,
});
