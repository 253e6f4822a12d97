/**
 * `mycnet certs`: lists certificates with their expiry and any manual steps, and renews
 * intermediate CAs.
 */
import { resolve } from "node:path";
import { type Principal } from "@mycnet/protocols/identity";
import { codeOf, MycnetError, readText, textOf } from "../../../core/mod.ts";
import {
  clusterPaths,
  entriesIn,
  nodePaths,
  readTextIfExists,
} from "../../../plugins/shared/storage/state_files.ts";
import {
  type CertificateReport,
  type NetworkCertificates,
  reportOf,
} from "../../../plugins/cluster/identity/renewal/report.ts";
import { signRequest } from "../../../plugins/cluster/identity/authority.ts";
import { parsePem } from "../../../plugins/shared/certificates/credentials.ts";
import { checkFolderFormats } from "../../../plugins/cluster/identity/folder_formats.ts";
import { ensureIntermediateKey } from "../../../plugins/cluster/identity/intermediate_key.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { keepOwner } from "../../state_owner.ts";
import { type Command, type CommandContext, defineCommand } from "../../command.ts";
import { type Cell, exitCodes } from "../../output.ts";
import { stateFolder } from "../../state_folder.ts";
import { formatTimeSpan } from "../../time_span.ts";

type Context = CommandContext<typeof adminOptions>;

/** Renewal is overdue when less than this fraction of the lifetime is left. */
const overdueFraction = 0.25;

/** The nodes of a state folder. */
async function nodesOf(stateDir: string): Promise<readonly Principal[]> {
  const nodes: Principal[] = [];
  for (const { name } of await entriesIn(clusterPaths(stateDir).nodes)) {
    const text = await readTextIfExists(nodePaths(stateDir, name).node);
    if (text !== undefined) nodes.push(JSON.parse(text));
  }
  return nodes;
}

/** Describes the certificate chain in a file. Returns undefined if the file does not exist. */
async function reportFile(path: string): Promise<CertificateReport | undefined> {
  const text = await readTextIfExists(path);
  return text === undefined ? undefined : reportOf(parsePem(text, path).map(({ raw }) => raw));
}

/** Fetches the cluster's certificates from a running node, or returns why none can be reached. */
async function askNode(context: Context): Promise<NetworkCertificates | string> {
  try {
    const client = await AdminClient.open(context);
    return await client.call("GET /api/v1/network/certificates");
  } catch (error) {
    if (codeOf(error) !== "node_unreachable") throw error;
    return textOf(error);
  }
}

/** Returns the remedy for a certificate that was not renewed. */
function adviceFor({ what, node }: CertificateReport, hasRoot: boolean): string {
  if (what === "root") {
    return "Root CA: run `mycnet init --renew-authority` on the machine with ca.key, then copy " +
      "ca.pem to every machine";
  }
  if (what === "certificate") {
    return `${node}: the certificate is renewed automatically while the node runs and can reach a ` +
      `full node. If it has expired, run \`mycnet invite --id ${node}\` on a full node, then ` +
      `\`mycnet join <token> --id ${node}\` on ${node}`;
  }
  return hasRoot
    ? `${node}'s intermediate CA: it is renewed automatically while ${node} runs`
    : `${node}'s intermediate CA: run \`mycnet certs request --node ${node} > ${node}.csr\` ` +
      `here and \`mycnet certs sign ${node}.csr > ${node}.pem\` on the machine with ca.key, ` +
      `then save the result here as nodes/${node}/intermediate.pem`;
}

async function list(context: Context): Promise<number> {
  const { io, out, runtime, options } = context;
  const stateDir = await stateFolder(io, options);
  const paths = clusterPaths(stateDir);
  const hasRoot = await readTextIfExists(paths.authorityKey) !== undefined;
  const answer = await askNode(context);
  const network = typeof answer === "string" ? undefined : answer;
  const root = await reportFile(paths.authority);
  const found = [root, ...network?.certificates ?? []].filter((it) => it !== undefined);
  const missing: string[] = [];
  for (const { id, type } of await nodesOf(stateDir)) {
    const files = nodePaths(stateDir, id);
    const authority = await reportFile(files.intermediate);
    if (authority !== undefined) found.push(authority);
    else if (type === "sclerotia") missing.push(id);
    const own = await reportFile(files.certificate);
    if (own !== undefined && !found.some((it) => it.node === id && it.what === own.what)) {
      found.push(own);
    }
  }
  if (typeof answer === "string") {
    if (found.length === 0) {
      throw new MycnetError("identity_missing", `${stateDir} contains no cluster`, {
        remedy: "Create a cluster with `mycnet init`, or join one with `mycnet join <token>`. If " +
          "the keys are in another folder, pass it with --state-dir.",
      });
    }
    out.note(`Showing only the certificates on this disk, because ${answer}.`);
  }
  const now = runtime.host.wallTime();
  const isOverdue = ({ from, until }: CertificateReport) =>
    until - now < (until - from) * overdueFraction;
  const advice = [
    ...found.filter(isOverdue).map((it) => adviceFor(it, hasRoot)),
    ...missing.map((node) => {
      const what = { node, what: "authority", by: undefined, from: 0, until: 0 } as const;
      return `${node} cannot issue certificates yet. ${adviceFor(what, hasRoot)}`;
    }),
    ...(network?.problems ?? []).map(({ what, problem }) => `${what}: ${problem}`),
  ];
  const code = found.some(({ until }) => until <= now) ? exitCodes.failed : exitCodes.ok;
  if (out.json) {
    out.value({ certificates: found, advice });
    return code;
  }
  const row = (it: CertificateReport): readonly Cell[] => [
    it.node ?? "",
    it.what,
    it.what === "root" ? "" : it.by ?? "root",
    new Date(it.until).toISOString().slice(0, 16).replace("T", " "),
    it.until <= now
      ? ["red", "expired"]
      : [isOverdue(it) ? "yellow" : "green", formatTimeSpan(it.until - now)],
  ];
  const order = (it: CertificateReport) => `${it.node ?? ""} ${it.what}`;
  out.table(
    ["NODE", "KIND", "ISSUER", "EXPIRES (UTC)", "LEFT"],
    found.toSorted((a, b) => order(a) < order(b) ? -1 : 1).map(row),
  );
  for (const it of advice) out.line(`  - ${it}`);
  return code;
}

/** Prints a signing request for a full node's intermediate CA. */
async function request({ io, out, runtime, options }: Context): Promise<number> {
  const stateDir = await stateFolder(io, options);
  const full = (await nodesOf(stateDir)).filter(({ type }) => type === "sclerotia");
  const named = options.node === undefined ? full : full.filter(({ id }) => id === options.node);
  const [node, ...others] = named;
  if (node === undefined || others.length > 0) {
    const ids = full.map(({ id }) => id).join(", ") || "none";
    throw new MycnetError("usage", `choose a full node of ${stateDir} with --node: ${ids}`);
  }
  const path = nodePaths(stateDir, node.id).intermediateKey;
  await checkFolderFormats(stateDir, [node.id]);
  await using _owner = await keepOwner(stateDir);
  const key = await ensureIntermediateKey(path, runtime.host);
  const { requestIntermediate } = await import("../../../plugins/cluster/identity/certificates.ts");
  const text = await requestIntermediate(node, key);
  if (out.json) out.value({ node: node.id, request: text });
  else out.line(text.trimEnd());
  return exitCodes.ok;
}

/** Signs a request with the root key, which must be on this machine. */
async function sign({ io, out, runtime, options }: Context, file: string): Promise<number> {
  const text = await readText(resolve(io.cwd, file), { lossy: true });
  const { id, certificate } = await signRequest(await stateFolder(io, options), text, runtime.host);
  if (out.json) out.value({ node: id, certificate });
  else out.line(certificate.trimEnd());
  out.note(`Copy it to ${id}, as nodes/${id}/intermediate.pem in its state folder.`);
  return exitCodes.ok;
}

export const certs: Command = defineCommand({
  summary: "Show certificates and their expiry, or renew an intermediate CA.",
  usage: ["certs [options]", "certs request [options]", "certs sign <file> [options]"],
  examples: ["certs request --node web-1 > web-1.csr", "certs sign web-1.csr > web-1.pem"],
  details:
    "Lists the root CA, the intermediate CAs of the full nodes on this machine, and the certificates\n" +
    "of all nodes that a running node knows. Renewal is automatic; a certificate that was not\n" +
    "renewed is listed with a remedy. Exits with 1 if one has expired.\n\n" +
    "Renewing an intermediate CA needs the root key (ca.key). If no running node has it, `request`\n" +
    "prints a certificate signing request, and `sign` signs it on the machine with the key.",
  options: adminOptions,
  run(context) {
    const [operation, file] = context.positionals;
    if (operation === undefined) return list(context);
    return operation === "request" ? request(context) : sign(context, file);
  },
});
