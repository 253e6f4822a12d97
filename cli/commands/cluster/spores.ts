/**
 * `mycnet spores`: shows a node's spores (signed replicated records) and explains their conflicts.
 */
import type { SporesView } from "../../../plugins/spores/routes.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { type Cell, exitCodes, type Output } from "../../output.ts";

const verdicts = {
  tier: "lost to a higher tier",
  clock: "lost to a later clock",
  sequence: "lost to a higher sequence",
  trust: "lost to higher trust",
  hash: "lost to a greater hash",
};

const timeOf = (ms: number) => new Date(ms).toISOString().slice(0, 23).replace("T", " ");

async function show(client: AdminClient, out: Output): Promise<void> {
  const view = await client.call("GET /api/v1/spores");
  if (out.json) return out.value(view);
  out.table(
    ["TIER", "SPORES", "VALIDATION", "EXCHANGE"],
    view.tiers.map((
      it,
    ) => [it.tier, `${it.spores}`, it.validation, it.exchanges.join(", ") || "not configured"]),
  );
  if (view.histories.length > 0) {
    out.line("");
    out.table(
      ["HISTORY", "EPOCH", "TIER", "SIGNED BY", "AT (UTC)"],
      view.histories.map((it) => [it.id, `${it.epoch}`, it.tier, it.by, timeOf(it.at)]),
    );
  }
  out.line("");
  out.table(
    ["NODE", "TYPE", "TRUST", "TIERS", "LAST SEEN (UTC)", "ADDRESS"],
    view.nodes.map((
      { id, type, trust, tiers, seenAt, addresses: [address = ""] },
    ) => [
      id,
      type,
      `${trust}`,
      tiers.join(", "),
      seenAt ? timeOf(seenAt).slice(0, 19) : "",
      address,
    ]),
  );
  if (view.stores.length > 0) {
    out.line("");
    out.table(
      ["LATENT STORE", "VALUES", "DELETIONS"],
      view.stores.map((it) => [it.name, `${it.values}`, `${it.deletions}`]),
    );
  }
}

async function explain(client: AdminClient, out: Output, subject: string): Promise<void> {
  const { subjects, more } = await client.call("GET /api/v1/spores/explain", {
    query: { subject },
  });
  if (out.json) return out.value({ subjects, more });
  const rows = subjects.flatMap(({ key, says, spores }) =>
    spores.map(({ tier, origin, clock, sequence, trust, hash, lostBy }, at): Cell[] => [
      ...[at === 0 ? key : "", tier, origin, timeOf(clock / 1000), `${sequence}`, `${trust}`],
      hash.slice(0, 8),
      lostBy === undefined ? ["green", says === "" ? "wins" : `wins: ${says}`] : verdicts[lostBy],
    ])
  );
  out.table(["SUBJECT", "TIER", "BY", "CLOCK (UTC)", "SEQ", "TRUST", "HASH", "VERDICT"], rows);
  if (more > 0) out.note(`${more} more are not shown.`);
}

/** Runs an exchange on every tier. @returns true if none failed and nothing was refused. */
async function exchange(client: AdminClient, out: Output): Promise<boolean> {
  const { sessions } = await client.call("POST /api/v1/spores/exchange", { limitMs: 60_000 });
  if (out.json) out.value({ sessions });
  else {
    const rows = sessions.flatMap((it): Cell[][] =>
      "error" in it ? [[it.tier, "", ["red", it.error]]] : [
        [
          it.tier,
          it.partner,
          `${it.sent} sent, ${it.merged.length} merged, ${it.refused.length} refused`,
        ],
        ...it.refused.map((
          { key, check, reason },
        ): Cell[] => ["", key, ["red", `${check}: ${reason}`]]),
      ]
    );
    out.table(["TIER", "WITH", "RESULT"], rows);
  }
  return sessions.every((it) => !("error" in it) && it.refused.length === 0);
}

/** Reports the writes that a backup lacks, according to the seed file of its history. */
export function printLostWrites(
  out: Output,
  { histories }: SporesView,
  backup: { history: string; revision: number },
): void {
  const seed = histories.find((it) =>
    it.id === backup.history && (it.file?.revision ?? 0) > backup.revision
  );
  const lost = seed && seed.file!.revision - backup.revision;
  if (out.json) return out.value({ ...backup, lost, until: seed?.at });
  out.note(
    seed === undefined
      ? "Writes committed after the backup are lost. No later seed file shows how many there " +
        "were."
      : `Lost: ${lost} writes committed between the backup and the last seed file ` +
        `(${timeOf(seed.at).slice(0, 19)} UTC), and any after both.`,
  );
}

export const spores: Command = defineCommand({
  summary: "Show spores (signed replicated records) and how their conflicts were resolved.",
  usage: ["spores [options]", "spores explain <subject>", "spores exchange"],
  details:
    "A subject is a node id (with the values that it wrote), a latent store, or <store>/<key>.\n" +
    "Conflicts are resolved by tier (primary, seed, latent), then clock, sequence, trust and hash.\n\n" +
    "`exchange` synchronizes every tier now, and exits with 1 if anything failed or was refused.",
  options: adminOptions,
  async run(context) {
    const { out, positionals: [operation, subject] } = context;
    const client = await AdminClient.open(context, { actsOnNode: operation === "exchange" });
    if (operation === "exchange") {
      return await exchange(client, out) ? exitCodes.ok : exitCodes.failed;
    }
    await (subject === undefined ? show(client, out) : explain(client, out, subject));
    return exitCodes.ok;
  },
});
