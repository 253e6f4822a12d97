/** `mycnet backup`. */
import prettyBytes from "pretty-bytes";
import { defined } from "@mycnet/protocols/codec";
import { didYouMean, MycnetError } from "../../../core/mod.ts";
import { backupFile, readBlocks } from "../../../plugins/shared/backup/file.ts";
import { isS3Url } from "../../../plugins/shared/backup/s3/location.ts";
import { summarize } from "../../../plugins/shared/backup/summary.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, type CommandContext, defineCommand } from "../../command.ts";
import { exitCodes, printable, printableJson } from "../../output.ts";
import { saveObject } from "./bucket.ts";
import { progressBar, showOmitted, showSummary } from "./display.ts";
import { linesOf } from "./lines.ts";
import { listBackups } from "./list.ts";
import { chunksOf, newestInPrefix } from "./source.ts";
import { writeLocal } from "./target.ts";
import { download } from "./transfer.ts";

type Context = CommandContext<typeof adminOptions>;

/** Reads a backup, or the newest one of a prefix in S3. */
async function* blocksOf(context: Context, given: string): ReturnType<typeof readBlocks> {
  const file = await newestInPrefix(context, given) ?? given;
  if (file !== given) context.out.note(`Reading the newest backup, ${printable(file)}.`);
  const name = file === "-" ? "standard input" : file;
  yield* readBlocks(chunksOf(context, file), name, context.runtime.host);
}

async function take(context: Context, file: string): Promise<void> {
  const { io, out } = context;
  if (file === "-" && out.json) throw new MycnetError("usage", "backup -: cannot go with --json");
  const client = await AdminClient.open(context);
  const result = { file, sessions: 0, bytes: 0 };
  let omittedTypes: readonly string[] | undefined;
  const onOmitted = (types: readonly string[]) => void (omittedTypes = types);
  let omittedRegions: readonly string[] | undefined;
  const onRegions = (names: readonly string[]) => void (omittedRegions = names);
  async function* parts() {
    using bar = progressBar(context, "Starting the backup…");
    const onProgress = (done: number, total: number) =>
      bar.onProgress(result.sessions = done, total);
    for await (const part of download(client, { onProgress, onOmitted, onRegions })) {
      result.bytes += part.length;
      yield part;
    }
  }
  if (isS3Url(file)) result.file = await saveObject(context, client, file, parts());
  else await writeLocal(io, file, parts(), backupFile);
  if (out.json) return out.value(defined({ ...result, omittedTypes, omittedRegions }));
  const place = file === "-" ? "standard output" : printable(result.file);
  out.note(
    `Saved a backup to ${place}. Sessions: ${result.sessions}; ${prettyBytes(result.bytes)}.`,
  );
  showOmitted(out, omittedTypes);
  for (const name of omittedRegions ?? []) {
    out.note(
      printable(`The backup does not have the region "${name}": use \`mycnet memory save\`.`),
    );
  }
}

async function exportLines(context: Context, file: string): Promise<void> {
  const { stdout } = context.io;
  for await (const { block } of blocksOf(context, file)) {
    stdout.write(linesOf(block).map((it) => `${printableJson(it)}\n`).join(""));
    if (stdout.broken) return;
  }
}

async function verify(context: Context, file: string): Promise<void> {
  showSummary(context.out, "Verified", await summarize(blocksOf(context, file)));
}

const verbs = new Map([["verify", verify], ["export", exportLines], ["list", listBackups]]);

function unknownVerb(word: string): MycnetError {
  const message = `backup: unknown subcommand ${JSON.stringify(word)}${
    didYouMean(word, verbs.keys())
  }`;
  return new MycnetError("usage", message, {
    remedy: "To take a backup, name one file, such as shop.backup. See `mycnet help backup`.",
  });
}

export const backup: Command = defineCommand({
  summary: "Back up the cluster's data while it runs, or list, verify or export backups.",
  usage: [
    "backup <file> [options]",
    "backup verify <file>",
    "backup export <file>",
    "backup list <folder>",
  ],
  details:
    "The file holds all durable sessions, stores, cron jobs and routing rules at one point in time.\n" +
    "It is encrypted if the cluster has a state key. A failed backup never replaces an existing file.\n\n" +
    "`verify` checks a file, and `export` prints it as JSON Lines. Neither needs a cluster.\n" +
    "The file - is standard output or input. `list` shows the backups in a folder.\n\n" +
    "A file may be s3://bucket/name.backup, and a folder s3://bucket/prefix. In a prefix, a new\n" +
    "backup is named by its cluster and time, and `verify` and `export` read the newest. The keys,\n" +
    "region and endpoint come from the `s3` settings of mycnet.backups, or the AWS_* variables.",
  options: adminOptions,
  async run(context) {
    const [first, file] = context.positionals;
    const verb = verbs.get(first);
    if (verb !== undefined) {
      if (file === undefined) {
        const missing = first === "list" ? "<folder>" : "<file>";
        throw new MycnetError("usage", `backup ${first}: expected ${missing}`);
      }
      await verb(context, file);
      return exitCodes.ok;
    }
    // A guessed subcommand must not put all the data into a file that git does not ignore.
    if (/^[a-z]*$/i.test(first)) throw unknownVerb(first);
    await take(context, first).catch((cause) => {
      if (!context.signal.aborted) throw cause;
      const remedy = "Nothing was saved. An earlier file of that name is unchanged.";
      throw new MycnetError("cancelled", "the backup was interrupted", { cause, remedy });
    });
    return exitCodes.ok;
  },
});
