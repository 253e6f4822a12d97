/** `mycnet state-key`: creates and rotates the key of encryption at rest. It never deletes a key. */
import { dirname, join, resolve } from "node:path";
import { codeOf, MycnetError } from "../../../core/mod.ts";
import {
  generateKey,
  type KeyList,
  keyPathVariable,
  keyVariable,
  noKey,
} from "../../../plugins/shared/storage/sealing.ts";
import {
  ignoreNotFound,
  keyOfSecret,
  opened,
  privateMode,
  readTextIfExists,
  sealed,
  syncFolder,
  writeFileAtomic,
} from "../../../plugins/shared/storage/state_files.ts";
import { AdminClient, adminOptions, explainMissingRoute } from "../../admin_client.ts";
import { type Command, type CommandContext, defineCommand } from "../../command.ts";
import { exitCodes, printable } from "../../output.ts";
import { listData } from "../monitoring/status_encryption.ts";
import { readKeyFile, writeKeyFile } from "./state_key_file.ts";

const options = {
  ...adminOptions,
  "ca-key": {
    type: "string",
    value: "FILE",
    description: "retire: the offline ca.key, to check that it needs no former key; or `none`.",
  },
} as const;

type Context = CommandContext<typeof options>;

/** The name under which the root's key is encrypted, whatever its copy is called. */
const caKeyName = "ca.key";

/** Returns the path of the key file. @throws `usage`. */
function keyFileOf({ io }: Context): string {
  const path = io.env(keyPathVariable);
  if (path && !io.env(keyVariable)) return resolve(io.cwd, path);
  throw new MycnetError("usage", "state-key: this needs the keys in a file", {
    remedy:
      `Set ${keyPathVariable} to its path, outside the state folder, and unset ${keyVariable}.`,
  });
}

async function existingKeys(path: string): Promise<KeyList> {
  const list = await readKeyFile(path);
  if (list !== undefined) return list;
  throw new MycnetError("not_found", `${path} has no key`, {
    remedy: "Create one with `mycnet state-key add`.",
  });
}

async function add(context: Context): Promise<void> {
  const { out, runtime: { host } } = context;
  const path = keyFileOf(context);
  const key = generateKey(host);
  const { keys, current } = await readKeyFile(path) ?? { keys: [], current: key };
  await writeKeyFile(path, { keys: [...keys, key], current }, host);
  if (out.json) return out.value({ id: key.id, encrypts: current === key });
  out.line(key.id);
  out.note(`Added the key to ${printable(path)}. Keep a copy of that file outside the cluster.`);
}

async function list(context: Context): Promise<void> {
  const { keys, current } = await existingKeys(keyFileOf(context));
  const rows = keys.map(({ id }) => ({ id, encrypts: id === current?.id }));
  if (context.out.json) return context.out.value({ keys: rows });
  context.out.table(
    ["KEY", "USE"],
    rows.map((it) => [it.id, it.encrypts ? "encrypts" : "decrypts"]),
  );
}

async function use(context: Context, id: string): Promise<void> {
  const path = keyFileOf(context);
  const { keys } = await existingKeys(path);
  const current = keys.find((it) => it.id === id);
  if (current === undefined && id !== noKey) {
    throw new MycnetError("not_found", `${path} has no key ${JSON.stringify(id)}`, {
      remedy: `Name one of ${[...keys.map((it) => it.id), noKey].join(", ")}.`,
    });
  }
  await writeKeyFile(path, { keys, current }, context.runtime.host);
  if (context.out.json) context.out.value({ current: id });
  else context.out.note("Restart the nodes that read this file. They then rewrite their data.");
}

async function readCaKey(path: string): Promise<string> {
  const text = await readTextIfExists(path);
  if (text === undefined) throw new MycnetError("not_found", `${path} does not exist`);
  if (keyOfSecret(text) !== noKey || text.includes("PRIVATE KEY")) return text;
  throw new MycnetError("usage", `${path} is not a private key: name a copy of ${caKeyName}`);
}

async function rewriteCa({ io, out, runtime: { host } }: Context, file: string): Promise<void> {
  const named = resolve(io.cwd, file);
  const text = await readCaKey(named);
  const path = await Deno.realPath(named);
  const labelled = join(dirname(path), caKeyName);
  const rewritten = sealed(labelled, opened(labelled, text), host);
  await writeFileAtomic(path, rewritten, privateMode, host.id());
  await syncFolder(dirname(path));
  const id = keyOfSecret(rewritten);
  if (out.json) out.value({ path, key: id });
  else out.note(`${printable(path)} ${id === noKey ? "is now plaintext" : `now needs key ${id}`}.`);
}

/** @throws `conflict` if the running node or the root's key needs a former key of the list. */
async function checkUnneeded(context: Context, list: KeyList): Promise<void> {
  const current = list.current?.id ?? noKey;
  const client = await AdminClient.open(context);
  const report = await client.call("GET /api/v1/state-keys")
    .catch(explainMissingRoute("mycnet state-key retire"));
  if (report.current !== current) {
    const use = (id: string) => id === noKey ? "no key" : `key ${id}`;
    const message = `the node uses ${use(report.current)}, but the file chooses ${use(current)}`;
    throw new MycnetError("conflict", message, {
      remedy: "Restart it with this key file.",
    });
  }
  for (const { id, neededBy } of report.keys) {
    if (id === current || id === noKey || neededBy.length === 0) continue;
    throw new MycnetError("conflict", `key ${id} is still needed by ${listData(neededBy)}`, {
      remedy:
        "Restart the node, and wait until `mycnet status` shows the key as no longer needed. " +
        "A suspended region or guest needs it until the node hosts that again, or you remove it.",
    });
  }
  const caKey = context.options["ca-key"];
  if (caKey === undefined && !report.hasCaKey) {
    throw new MycnetError("conflict", "an offline ca.key may still need a former key", {
      remedy: "Run `mycnet state-key rewrite-ca <file>` for each copy, and name one in --ca-key. " +
        "Pass `--ca-key none` if no copy needs a key of this file.",
    });
  }
  if (caKey === undefined || caKey === noKey) return;
  const needed = keyOfSecret(await readCaKey(resolve(context.io.cwd, caKey)));
  if (needed === current || !list.keys.some((it) => it.id === needed)) return;
  throw new MycnetError("conflict", `key ${needed} is still needed by ${caKey}`, {
    remedy: `Run \`mycnet state-key rewrite-ca ${caKey}\`.`,
  });
}

/** Returns the keys in an archive, which need not exist yet. @throws `not_found`, `usage`. */
async function readArchive(path: string): Promise<KeyList | undefined> {
  const folder = dirname(path);
  if (await Deno.stat(folder).catch(ignoreNotFound) === undefined) {
    throw new MycnetError("not_found", `the folder ${folder} does not exist`);
  }
  try {
    return await readKeyFile(path);
  } catch (cause) {
    if (codeOf(cause) !== "config_invalid") throw cause;
    throw new MycnetError("usage", `${path} is not a file of state keys`, {
      cause,
      remedy: "Name a new file, or the archive of an earlier `mycnet state-key retire`.",
    });
  }
}

async function retire(context: Context, file: string): Promise<void> {
  const { io, out, runtime: { host } } = context;
  const path = keyFileOf(context);
  const { keys, current } = await existingKeys(path);
  const archive = resolve(io.cwd, file);
  const archived = await readArchive(archive);
  if (archived !== undefined && await Deno.realPath(archive) === await Deno.realPath(path)) {
    throw new MycnetError("usage", `state-key retire: name another file than ${path}`);
  }
  await checkUnneeded(context, { keys, current });
  const former = keys.filter((it) => it.id !== current?.id);
  if (former.length > 0) {
    const all = [
      ...new Map([...archived?.keys ?? [], ...former].map((it) => [it.id, it])).values(),
    ];
    await writeKeyFile(archive, { keys: all, current: all[0] }, host);
    await writeKeyFile(path, { keys: current ? [current] : [], current }, host);
  }
  const ids = former.map((it) => it.id);
  if (out.json) out.value({ retired: ids, archive });
  else if (ids.length === 0) out.note("There is no former key.");
  else out.note(`Moved ${ids.join(", ")} to ${printable(archive)}. Older backups need that file.`);
}

const subcommands: Readonly<Record<string, (context: Context, argument: string) => Promise<void>>> =
  { add, list, use, "rewrite-ca": rewriteCa, retire };

export const stateKey: Command = defineCommand({
  summary: "Create and rotate the key that encrypts the state folder.",
  usage: [
    "state-key",
    "state-key add",
    "state-key list",
    "state-key use <id|none>",
    "state-key rewrite-ca <file>",
    "state-key retire <archive> [--ca-key FILE]",
  ],
  details:
    `Edits the file in ${keyPathVariable}. \`add\` generates a key, and \`use\` chooses the one that\n` +
    "encrypts after a restart. `rewrite-ca` brings an offline ca.key under that key. `retire` moves\n" +
    "all other keys to an archive, unless the running node still needs one.",
  options,
  async run(context) {
    const [name = "list", argument] = context.positionals;
    await subcommands[name](context, argument);
    return exitCodes.ok;
  },
});
