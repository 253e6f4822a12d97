/** `mycnet memory`: shows, fails over, saves, loads and removes replicated memory regions. */
import prettyBytes from "pretty-bytes";
import { didYouMean, type MemoryStatus, MycnetError } from "../../../core/mod.ts";
import { AdminClient, adminOptions, explainMissingPlugin } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { type Cell, exitCodes, type Output } from "../../output.ts";
import { loadRegion, saveRegion } from "./files.ts";

const ms = (value: number) => `${value.toFixed(1)} ms`;
const percent = (part: number) => `${Math.floor(part * 100)}%`;

function backupOf({ backup, status }: MemoryStatus): Cell {
  const channel = status?.channel;
  if (channel === undefined || channel.node === backup) return backup ?? ["red", "none"];
  const filling = `syncing ${channel.node}: ${percent(channel.filled)}`;
  return ["yellow", backup === undefined ? filling : `${backup}, ${filling}`];
}

function showAll(out: Output, memories: readonly MemoryStatus[]): void {
  out.table(
    ["NAME", "KIND", "SIZE", "EPOCH", "PRIMARY", "BACKUP", "CHECKPOINTS", "LAG", "PAUSE P99"],
    memories.map((memory): Cell[] => {
      const { name, kind, bytes, epoch, primary, status: it } = memory;
      const figures = it && [`${it.checkpointsPerSecond}/s`, ms(it.lagMs), ms(it.pauseMs.p99)];
      const leader: Cell = it
        ? primary
        : ["red", `${primary} (${memory.lost ? "lost" : "missing"})`];
      const roles = [`${epoch}`, leader, backupOf(memory)];
      return [name, kind, prettyBytes(bytes), ...roles, ...figures ?? ["", "", ""]];
    }),
  );
}

function showOne(out: Output, memory: MemoryStatus): void {
  showAll(out, [memory]);
  const { channel, problem } = memory.status ?? {};
  out.line("");
  if (problem !== undefined) out.table(["NO BACKUP BECAUSE"], [[problem]]);
  if (channel === undefined) return;
  out.table(
    ["PATH", "LINKS", "HEALTH", "SHARE", "LATENCY", "RATE", "TOTAL", ""],
    channel.ways.map((it): Cell[] => [
      it.address,
      `${it.links}`,
      [it.health === "healthy" ? "green" : "yellow", it.health],
      percent(it.share),
      ms(it.latencyMs),
      `${prettyBytes(Math.round(it.throughput))}/s`,
      prettyBytes(it.bytes),
      it.problem ?? "",
    ]),
  );
  out.line(
    `Sent ${prettyBytes(channel.pageBytes)} of pages as ${prettyBytes(channel.wireBytes)} on the ` +
      "wire.",
  );
}

function list(client: AdminClient): Promise<{ memories: MemoryStatus[] }> {
  const remedy = 'Add "replication": {} to mycnet.plugins.';
  return client.call("GET /api/v1/memory")
    .catch(explainMissingPlugin("memory replication is not enabled on this node", remedy));
}

export const memory: Command = defineCommand({
  summary: "Show replicated memory regions, with their primary, backup and lag.",
  usage: [
    "memory",
    "memory show <name>",
    "memory failover <name>",
    "memory save <name> <file>",
    "memory load <name> <file> [--overwrite]",
    "memory remove <name> --yes [--force]",
  ],
  details:
    "`show` adds the network paths to the backup. `failover` promotes the backup, as if the primary\n" +
    "had failed. `remove` deletes a region and its contents on all nodes.\n\n" +
    "`save` writes a region to a file as of one commit, while it runs. `load` checks the whole file,\n" +
    "and then creates the region on the connected node. The file - is standard output or input.",
  options: {
    ...adminOptions,
    yes: { type: "boolean", short: "y", description: "Confirm the removal." },
    force: { type: "boolean", description: "Remove a hosted region, which starts again empty." },
    overwrite: { type: "boolean", description: "Let `load` replace a region that is not lost." },
  },
  async run(context) {
    const { out, options: { force, overwrite }, positionals: [operation, name, file] } = context;
    const client = await AdminClient.open(context);
    const { memories } = await list(client);
    if (operation === undefined) {
      if (out.json) out.value({ memories });
      else if (memories.length === 0) out.line("There are no replicated memory regions.");
      else showAll(out, memories);
      return exitCodes.ok;
    }
    if (operation === "load") {
      await loadRegion(context, client, { name, overwrite: overwrite === true }, file);
      return exitCodes.ok;
    }
    const found = memories.find((it) => it.name === name);
    if (found === undefined) {
      const hint = didYouMean(name, memories.map((it) => it.name));
      throw new MycnetError("not_found", `there is no memory region "${name}"${hint}`, {
        remedy: "`mycnet memory` lists the regions.",
      });
    }
    if (operation === "save") {
      await saveRegion(context, client, name, file);
      return exitCodes.ok;
    }

    if (operation === "failover") {
      await client.call("POST /api/v1/memory/failover", { body: { name } });
    }
    if (operation === "remove") {
      await confirm(context, `Delete the contents of "${name}" permanently`);
      await client.call("POST /api/v1/memory/remove", { body: force ? { name, force } : { name } });
    }
    if (out.json) out.value(operation === "show" ? found : { name });
    else if (operation === "show") showOne(out, found);
    else out.note(`"${name}" was ${operation === "remove" ? "removed" : "failed over"}.`);
    return exitCodes.ok;
  },
});
