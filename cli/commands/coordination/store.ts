/** `mycnet store`: reads and changes shared stores through a running node. */
import { parseJson } from "../../../plugins/shared/http/json_values.ts";
import { maxPageRecords } from "../../../plugins/data/stores/routes/messages.ts";
import type { JsonRecord } from "../../../plugins/shared/views/store_views.ts";
import { MycnetError, type StoreTier, textOf } from "../../../core/mod.ts";
import { AdminClient, adminOptions, explainMissingRoute } from "../../admin_client.ts";
import {
  type Command,
  type CommandContext,
  defineCommand,
  type OptionSpecs,
} from "../../command.ts";
import { readStdin } from "../../io.ts";
import { exitCodes, printable, printableJson } from "../../output.ts";
import { findTiers, openedStores, unclearTier } from "./store_tier.ts";
import { watchStore } from "./store_watch.ts";

/** The longest value that is read from standard input, in bytes. */
const maxInputBytes = 8 << 20;

const storeOptions = {
  primary: {
    type: "boolean",
    description: "Use the primary tier. Default: the store's only tier.",
  },
  latent: { type: "boolean", description: "Use the latent tier." },
  prefix: { type: "string", value: "P", description: "list, watch: only keys with this prefix." },
  values: { type: "boolean", description: "list: show the values too." },
  limit: { type: "string", value: "N", description: "list: keys per page. Default: 100." },
  after: { type: "string", value: "KEY", description: "list: start after this key." },
  all: { type: "boolean", description: "list: print every page." },
  string: { type: "boolean", description: "set: the value is a plain string, not JSON." },
  force: { type: "boolean", description: "set: skip the check against the store's schema." },
  ttl: {
    type: "string",
    value: "TIME",
    description: "set: delete the key after this time, such as 30m.",
  },
  expect: {
    type: "string",
    value: "REV",
    description: "set, delete: only if the key is at this revision; 0: absent.",
  },
} as const satisfies OptionSpecs;
const options = { ...storeOptions, ...adminOptions };

type Context = CommandContext<typeof options>;

/**
 * Connects to a node, and finds the store's tier.
 * @param createsOrWaits true if it matters even for an empty store.
 * @throws `usage` if it matters, and is not clear.
 */
async function openStore(
  context: Context,
  store: string,
  createsOrWaits = false,
): Promise<{ client: AdminClient; tier: StoreTier }> {
  const { primary, latent } = context.options;
  if (primary && latent) throw new MycnetError("usage", "give --primary or --latent, not both");
  const client = await AdminClient.open(context);
  if (primary || latent) return { client, tier: primary ? "primary" : "latent" };
  const found = await findTiers(client, store);
  if (found.length > 1 || (found.length === 0 && createsOrWaits)) throw unclearTier(store, found);
  return { client, tier: found[0] ?? "primary" };
}

async function listStores(context: Context): Promise<void> {
  const { out, options } = context;
  const extra = Object.keys(storeOptions).find((it) => options[it as keyof typeof storeOptions]);
  if (extra) throw new MycnetError("usage", `store list --${extra}: name the store`);
  const client = await AdminClient.open(context);
  const { seenFrom } = await client.call("GET /api/v1/cluster");
  const view = await client.call("GET /api/v1/cluster/nodes/:id/stores", {
    params: { id: seenFrom },
  });
  const stores = view.stores.map(({ name, size }) => ({ name, keys: size }));
  const latent = await openedStores(client, "latent");
  if (out.json) return out.value({ stores, ...latent.length > 0 && { latent } });
  if (stores.length > 0) out.table(["STORE", "KEYS"], stores.map((it) => [it.name, `${it.keys}`]));
  if (latent.length > 0) out.line(`Latent stores: ${latent.map(printable).join(", ")}`);
  if (stores.length + latent.length > 0) return;
  out.note("No stores. Only non-empty stores that a running node has opened are listed.");
}

async function list(context: Context, store?: string): Promise<void> {
  if (store === undefined) return await listStores(context);
  const { io, out, options: { prefix, values, all, limit = all ? "1000" : undefined } } = context;
  if (limit !== undefined && !(/^[1-9]\d*$/.test(limit) && Number(limit) <= maxPageRecords)) {
    throw new MycnetError("usage", `--limit ${limit}: give a number from 1 to ${maxPageRecords}`);
  }
  const { client, tier } = await openStore(context, store);
  const shown = (it: JsonRecord) => it.error ? `(${it.error})` : printableJson(it.value);
  let { after } = context.options;
  do {
    const page = await client.call(`GET /api/v1/stores/${tier}/records`, {
      query: { store, prefix, after, limit, values: values || undefined },
    });
    if (out.json) out.value(page);
    else if (page.records.length === 0) out.note(`No keys found in store ${printableJson(store)}.`);
    else {
      out.table(
        ["KEY", "REVISION", "BYTES", ...values ? ["VALUE"] : []],
        page.records.map((
          it,
        ) => [it.key, `${it.revision}`, `${it.bytes}`, ...values ? [shown(it)] : []]),
      );
    }
    after = page.next;
  } while (all && after !== undefined && !io.stdout.broken);
  if (after === undefined || all || out.json) return;
  out.note(`More keys follow. Add --all, or --after ${printableJson(after)}.`);
}

async function get(context: Context, store: string, key: string): Promise<void> {
  const { client, tier } = await openStore(context, store);
  const record = await client.call(`GET /api/v1/stores/${tier}/record`, {
    query: { store, key },
  });
  context.out.value(context.out.json ? record : record.value);
}

/** The JSON text of the value that the command line gives. */
async function valueText({ io, options }: Context, given: string): Promise<string> {
  const text = given === "-" ? await readStdin(io, maxInputBytes) : given;
  if (options.string) return JSON.stringify(text);
  try {
    parseJson(text);
    return text;
  } catch (error) {
    throw new MycnetError("usage", `value: not valid JSON: ${textOf(error)}`, {
      remedy: `Write JSON, such as '{"limit": 10}', or add --string for a plain string.`,
    });
  }
}

async function set(context: Context, store: string, key: string, value: string): Promise<void> {
  const { out, options: { expect, force, ttl } } = context;
  const body = await valueText(context, value);
  const { client, tier } = await openStore(context, store, true);
  const receipt = await client.call(`PUT /api/v1/stores/${tier}/record`, {
    query: { store, key, expect, force: force || undefined, ttl },
    rawBody: body,
  });
  if (out.json) return out.value(receipt);
  out.line(`Set ${printableJson(key)} at revision ${receipt.revision}.`);
  if (receipt.validated || force) return;
  out.note("The value was not checked against a schema: this node has not opened the store.");
}

async function remove(context: Context, store: string, key: string): Promise<void> {
  const { out, options: { expect } } = context;
  const { client, tier } = await openStore(context, store);
  const result = await client.call(`DELETE /api/v1/stores/${tier}/record`, {
    query: { store, key, expect },
  });
  if (out.json) out.value(result);
  else if (result.existed) out.line(`Deleted ${printableJson(key)}.`);
  else out.line(`${printableJson(key)} did not exist.`);
}

async function watch(context: Context, store: string, key?: string): Promise<void> {
  const { prefix } = context.options;
  const { tier } = await openStore(context, store, true);
  await watchStore(
    context,
    (client) =>
      client.follow(`GET /api/v1/stores/${tier}/watch`, {
        query: { store, key, prefix },
      }),
    tier === "latent",
  );
}

const subcommands: Readonly<
  Record<string, (context: Context, ...args: string[]) => Promise<void>>
> = { list, get, set, delete: remove, watch };

export const store: Command = defineCommand({
  summary: "List, read, write, delete and watch the values of shared stores.",
  usage: [
    "store list [store] [--prefix P] [--values] [--limit N] [--after KEY] [--all]",
    "store get <store> <key>",
    "store set <store> <key> <value> [--string] [--force] [--expect REV] [--ttl TIME]",
    "store delete <store> <key> [--expect REV]",
    "store watch <store> [key] [--prefix P]",
  ],
  details:
    'A value is JSON; `-` reads it from standard input. Write {"$bytes": "aGk="}, {"$bigint": "1"},\n' +
    '{"$date": "2030-01-01T00:00:00Z"}, {"$map": [[key, value]]} and {"$set": [value]} for the types\n' +
    "that JSON lacks. Put `--` before a key or value that starts with a dash.\n\n" +
    "`set` checks the value if the node's program has opened the store with a schema. A token with\n" +
    "the scope read can list the stores; keys, values and changes need the scope operate.\n\n" +
    "Without a store, `list` shows the non-empty stores that running nodes have opened.",
  options,
  async run(context) {
    const [name, ...args] = context.positionals;
    await subcommands[name](context, ...args).catch(explainMissingRoute("mycnet store"));
    return exitCodes.ok;
  },
});
