/**
 * `mycnet gateway-token`: bearer tokens that every public gateway accepts.
 *
 * The token is printed once and stored nowhere. The configuration gets its SHA-256 hash, which is
 * safe to commit: 256 random bits cannot be guessed from it.
 */
import { makeToken, tokenHashOf } from "../../../plugins/shared/http/token_files.ts";
import { didYouMean, isRecord, MycnetError } from "../../../core/mod.ts";
import {
  type Command,
  type CommandContext,
  defineCommand,
  type OptionSpecs,
} from "../../command.ts";
import { editableConfig, withSettings, writeConfig } from "../../config_edit.ts";
import { exitCodes, printable } from "../../output.ts";

const plugin = "public-gateway";

const options = {
  "service": {
    type: "string",
    multiple: true,
    value: "NAME",
    description: "create: a service or service/method that the token may call. Default: all.",
  },
  "print-only": {
    type: "boolean",
    description: "create: print the token and its hash without changing a file.",
  },
  "keep-previous": { type: "boolean", description: "rotate: keep the current token valid too." },
  "previous": {
    type: "boolean",
    description: "revoke: only the tokens that --keep-previous kept.",
  },
  "gateway": { type: "string", value: "ID", description: "Which gateway, if there are several." },
  "config": { type: "string", short: "c", value: "FILE", description: "The configuration file." },
} as const satisfies OptionSpecs;

type Context = CommandContext<typeof options>;
type Entry = Readonly<Record<string, unknown>>;

/** The `tokens` of a gateway in a configuration file. */
interface TokenTable {
  readonly file: string;
  readonly entries: ReadonlyMap<string, Entry>;
  /** Writes one entry, or deletes it. */
  write(name: string, entry: Entry | undefined): Promise<void>;
}

function recordOf(value: unknown): Entry {
  return isRecord(value) ? value : {};
}

/** @throws `config_invalid` if the file has no gateway, `usage` if the gateway is ambiguous. */
async function openTable({ io, options: { config, gateway } }: Context): Promise<TokenTable> {
  const { path: file, text = "", value } = await editableConfig(io, config);
  const plugins = recordOf(recordOf(value).plugins);
  const ids = Object.keys(plugins)
    .filter((id) => plugins[id] !== false && (recordOf(plugins[id]).use ?? id) === plugin);
  if (ids.length === 0) {
    throw new MycnetError("config_invalid", `${file}: mycnet.plugins has no "${plugin}"`, {
      remedy: "Configure the gateway first. For one that is configured in code, use " +
        "`mycnet gateway-token create <name> --print-only`.",
    });
  }
  if (gateway === undefined ? ids.length > 1 : !ids.includes(gateway)) {
    throw new MycnetError("usage", `--gateway: name one of ${ids.join(", ")}`);
  }
  const id = gateway ?? ids[0];
  const declared = recordOf(plugins[id]);
  const isLongForm = "use" in declared;
  const path = ["plugins", id, ...isLongForm ? ["config"] : [], "tokens"];
  const tokens = recordOf(recordOf(isLongForm ? declared.config : declared).tokens);
  return {
    file,
    entries: new Map(Object.entries(tokens).map(([name, it]) => [name, recordOf(it)])),
    write: (name, value) =>
      writeConfig(
        file,
        withSettings(text, [
          ...plugins[id] === true ? [{ path: ["plugins", id], value: {} }] : [],
          { path: [...path, name], value },
        ]),
      ),
  };
}

function entryOf({ entries, file }: TokenTable, name: string): Entry {
  const entry = entries.get(name);
  if (entry !== undefined) return entry;
  const hint = didYouMean(name, [...entries.keys()]);
  throw new MycnetError("not_found", `${file} has no token ${JSON.stringify(name)}${hint}`, {
    remedy: "`mycnet gateway-token list` shows the tokens.",
  });
}

/** The hashes of an entry, the newest first. */
function hashesOf({ tokenHash = [] }: Entry): unknown[] {
  return [tokenHash].flat();
}

function announce({ out }: Context, name: string, token: string, file?: string): void {
  const tokenHash = tokenHashOf(token);
  if (out.json) return out.value({ name, token, tokenHash, config: file });
  out.line(token);
  out.note("This token is shown only once. Keep it with the client's secrets.");
  out.note(
    file === undefined
      ? `Add to the gateway's tokens: "${name}": { "tokenHash": "${tokenHash}" }`
      : `Its hash is in ${printable(file)}, which is safe to commit. ` +
        "Every gateway with that entry accepts the token.",
  );
}

async function create(context: Context, name: string): Promise<void> {
  const { service: services, "print-only": printOnly } = context.options;
  if (!/^[a-zA-Z0-9][\w.@-]{0,63}$/.test(name)) {
    const rule = "1 to 64 letters, digits and _.@-, starting with a letter or digit";
    throw new MycnetError("usage", `name ${JSON.stringify(name)}: use ${rule}`);
  }
  const bad = services.find((it) => !/^(?!mycnet\.)[a-zA-Z][\w.-]*(\/[^/\s*]+)?$/.test(it));
  if (bad !== undefined) {
    const rule = "expected one of your services, or service/method";
    throw new MycnetError("usage", `--service ${JSON.stringify(bad)}: ${rule}`);
  }
  if (printOnly && services.length > 0) {
    throw new MycnetError("usage", "--print-only writes no entry, so it takes no --service");
  }
  const token = makeToken(context.runtime.host);
  if (printOnly) return announce(context, name, token);
  const table = await openTable(context);
  if (table.entries.has(name)) {
    throw new MycnetError("already_exists", `${table.file} already has the token "${name}"`, {
      remedy: `To replace it, run \`mycnet gateway-token rotate ${name}\`.`,
    });
  }
  await table.write(name, {
    tokenHash: tokenHashOf(token),
    ...services.length > 0 && { services },
  });
  announce(context, name, token, table.file);
}

async function rotate(context: Context, name: string): Promise<void> {
  const table = await openTable(context);
  const entry = entryOf(table, name);
  const token = makeToken(context.runtime.host);
  let tokenHash: unknown = tokenHashOf(token);
  if (context.options["keep-previous"]) {
    const hashes = hashesOf(entry);
    if (hashes.length !== 1) {
      throw new MycnetError(
        "usage",
        `--keep-previous: ${JSON.stringify(name)} needs exactly one tokenHash`,
        {
          remedy: hashes.length === 0
            ? "Create a token under another name, move the clients, and revoke this one."
            : "Finish the last rotation with `mycnet gateway-token revoke <name> --previous`.",
        },
      );
    }
    tokenHash = [tokenHash, ...hashes];
  }
  await table.write(name, { tokenHash, services: entry.services });
  announce(context, name, token, table.file);
}

async function revoke(context: Context, name: string): Promise<void> {
  const { out, options: { previous } } = context;
  const table = await openTable(context);
  const entry = entryOf(table, name);
  const [tokenHash, ...older] = hashesOf(entry);
  if (previous && older.length === 0) {
    throw new MycnetError("usage", `--previous: ${JSON.stringify(name)} has no previous token`);
  }
  await table.write(name, previous ? { ...entry, tokenHash } : undefined);
  if (out.json) out.value({ name, revoked: previous ? "previous" : "all", config: table.file });
  else out.line(`Removed from ${printable(table.file)}. Deploy that change to every gateway.`);
}

async function list(context: Context): Promise<void> {
  const { out } = context;
  const tokens = Array.from((await openTable(context)).entries, ([name, entry]) => ({
    name,
    source: ["tokenHash", "tokenPath"].find((it) => it in entry) ?? "token",
    hasPrevious: hashesOf(entry).length > 1,
    services: entry.services,
  }));
  if (out.json) return out.value({ tokens });
  if (tokens.length === 0) return out.note("The gateway has no tokens.");
  out.table(
    ["NAME", "SOURCE", "SERVICES"],
    tokens.map(({ name, source, hasPrevious, services = "all" }) => [
      name,
      hasPrevious ? `${source}, with previous` : source,
      [services].flat().join(", "),
    ]),
  );
}

const operations = new Map(Object.entries({ create, rotate, revoke, list }));

export const gatewayToken: Command = defineCommand({
  summary: "Create, rotate and revoke tokens that every public gateway accepts.",
  usage: [
    "gateway-token create <name> [--service <name> ...] [--print-only]",
    "gateway-token rotate <name> [--keep-previous]",
    "gateway-token revoke <name> [--previous]",
    "gateway-token list",
  ],
  details:
    "The token is printed once and stored nowhere. The configuration file gets only its hash, so it\n" +
    "is safe to commit. Deploy the file to every gateway: running nodes reload it by themselves.",
  options,
  async run(context) {
    const [verb, name] = context.positionals;
    await operations.get(verb)!(context, name);
    return exitCodes.ok;
  },
});
