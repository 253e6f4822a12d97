/** `mycnet plugins`: lists a node's plugins, with the kind of each and why it runs. */
import type { NodeType } from "@mycnet/protocols/identity";
import { resolve } from "node:path";
import { codeOf, MycnetError, type PluginReason } from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, type CommandContext, defineCommand } from "../../command.ts";
import { exitCodes } from "../../output.ts";
import type { ListedPlugin } from "../../runtime.ts";
import { configOf } from "../../state_folder.ts";

const options = {
  ...adminOptions,
  file: { type: "boolean", description: "Read the configuration file, even if a node is running." },
  type: {
    type: "string",
    value: "TYPE",
    description: "Read the file for a node of this type.",
  },
} as const;

type Context = CommandContext<typeof options>;

/** The kernel runs these too, but they are no entries of `mycnet.plugins`. */
const internalIds: readonly string[] = ["settings", "node", "program"];

/** The kinds whose name is not that of their capability. */
const kinds: Readonly<Record<string, string>> = {
  "spores.exchange": "spore-exchange",
  "spores.latent": "spore-exchange",
};

function kindOf(capability: string): string {
  return Object.hasOwn(kinds, capability) ? kinds[capability] : capability.replace(/^mycnet\./, "");
}

function describe(reason: PluginReason | undefined): string {
  if (reason === undefined) return "unknown";
  return reason.kind === "needed" ? `needed by ${reason.by}` : reason.kind;
}

/** Returns the plugins of a running node, or undefined if none was named and none is reachable. */
async function runningPlugins(context: Context): Promise<readonly ListedPlugin[] | undefined> {
  const { io, options, positionals: [id] } = context;
  try {
    const client = await AdminClient.open(context);
    if (id === undefined) return (await client.call("GET /api/v1/network/plugins")).plugins;
    const params = { id, view: "plugins" };
    const view = await client.call("GET /api/v1/cluster/nodes/:id/:view", { params });
    return (view as { plugins: readonly ListedPlugin[] }).plugins;
  } catch (error) {
    const isNamed = (id ?? options.admin ?? io.env("MYCNET_ADMIN")) !== undefined;
    if (isNamed || codeOf(error) !== "node_unreachable") throw error;
    return undefined;
  }
}

async function configuredPlugins(
  { io, options, runtime }: Context,
): Promise<readonly ListedPlugin[]> {
  const file = await configOf(io, options.config);
  const stateDir = options["state-dir"] && resolve(io.cwd, options["state-dir"]);
  // The node's settings check the type.
  const type = options.type as NodeType | undefined;
  return await runtime.plugins(file?.path, { id: options.node, type, stateDir });
}

export const plugins: Command = defineCommand({
  summary: "List a node's plugins, with the kind of each and why it runs.",
  usage: ["plugins [id] [options]"],
  details:
    "Asks the running node, or through it the node with that id. If no admin endpoint answers here,\n" +
    "it lists what the configuration file would run. A plugin is declared, a default, required on\n" +
    "every node, or needed by another.",
  options,
  async run(context) {
    const { out, options, positionals: [id] } = context;
    const readsFile = options.file || options.type !== undefined;
    if (readsFile && id !== undefined) {
      throw new MycnetError(
        "usage",
        "plugins: an id names a running node, so omit --file and --type",
      );
    }
    const running = readsFile ? undefined : await runningPlugins(context);
    const listed = (running ?? await configuredPlugins(context))
      .filter((it) => !internalIds.includes(it.id))
      .map(({ id, plugin, provides, reason }) => ({ id, plugin, kind: kindOf(provides), reason }));
    if (out.json) {
      out.value({ isRunning: running !== undefined, plugins: listed });
      return exitCodes.ok;
    }
    out.table(
      ["PLUGIN", "KIND", "WHY"],
      listed.map(({ id, plugin, kind, reason }) => [
        id === plugin ? id : `${id} (${plugin})`,
        kind,
        describe(reason),
      ]),
    );
    const source = running === undefined ? "would run with this configuration" : "are running";
    out.note(`${listed.length} plugins ${source}.`);
    return exitCodes.ok;
  },
});
