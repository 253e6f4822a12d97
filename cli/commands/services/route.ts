/** `mycnet route`: shows, explains and changes how a node routes calls to a service. */
import {
  didYouMean,
  MycnetError,
  type PathInfo,
  type RouteCandidate,
  type RouteExplanation,
  type RouteRule,
} from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand, keyValue } from "../../command.ts";
import { type Cell, exitCodes, type Output, printable } from "../../output.ts";
import prettyBytes from "pretty-bytes";
import { describedCall, ruleCommand, showOutcome } from "./route_rules.ts";
import { healthStyle } from "../monitoring/status.ts";

const styles = { active: "green", standby: "dim", recovering: "yellow", failed: "red" } as const;

const options = {
  ...adminOptions,
  explain: {
    type: "boolean",
    description: "Show every candidate node and how it is ranked.",
  },
  paths: { type: "string", value: "NODE", description: "Show the network paths to this node." },
  method: { type: "string", value: "NAME", description: "The method to route." },
  affinity: {
    type: "string",
    value: "KEY",
    description: "Routing key: calls with the same key prefer the same node.",
  },
  metadata: {
    type: "string",
    multiple: true,
    value: "KEY=VALUE",
    description: "Metadata of the call to route. May be repeated.",
  },
  header: {
    type: "string",
    multiple: true,
    value: "NAME=VALUE",
    description: "A header of the call's gateway request. May be repeated.",
  },
  input: { type: "string", value: "JSON", description: "The input of the call to route." },
  rules: { type: "boolean", description: "List the routing rules in effect on the node." },
  "set-rules": {
    type: "string",
    value: "FILE",
    description: "Replace the cluster's rules for the service: a JSON file, - or a JSON list.",
  },
  "clear-rules": { type: "boolean", description: "Remove the cluster's rules for the service." },
  balancer: { type: "string", value: "ID", description: "Switch to this load balancer." },
  weight: {
    type: "string",
    multiple: true,
    value: "NODE=N",
    description: "Set a node's weight (default 1; 0 sends it no calls). May be repeated.",
  },
  reset: { type: "boolean", description: "Return to the configured balancer and weights." },
} as const;

function weightsOf(pairs: readonly string[]): Readonly<Record<string, number>> {
  return Object.fromEntries(pairs.map((pair) => {
    const [node, text] = keyValue(pair, "--weight");
    const weight = Number(text);
    if (text !== "" && weight >= 0 && weight <= 1000) return [node, weight];
    throw new MycnetError("usage", `--weight ${pair}: expected a number from 0 to 1000`);
  }));
}

function costText(cost: number | undefined): string {
  if (cost === undefined) return "-";
  // Until a server has answered once, the balancer gives it a cost that no real one reaches.
  if (cost >= 1e30) return "unknown";
  return cost < 0.001 ? "0" : cost.toPrecision(3);
}

function row(it: RouteCandidate, chosen: string | undefined, predicts: boolean): readonly Cell[] {
  const number = (value: number | undefined, digits = 0) => value?.toFixed(digits) ?? "-";
  return [
    printable(it.node),
    it.node === chosen ? ["green", "chosen"] : it.standing,
    it.health === undefined ? "-" : [healthStyle(it.health), it.health],
    number(it.quality, 2),
    number(it.calls),
    predicts ? number(it.predictedMs, 2) : costText(it.cost),
    number(it.inFlight),
    it.latencyMs === 0 ? "-" : number(it.latencyMs, 2),
    number(it.load, 2),
    number(it.distance),
    number(it.weight, 2),
    number(it.capacityWeight, 2),
    printable(it.why ?? ""),
  ];
}

function showExplanation(out: Output, found: RouteExplanation): void {
  if (found.rules !== undefined) showOutcome(out, found.rules);
  const compares = found.nodes.some(({ cost }) => cost !== undefined);
  const predicts = found.nodes.some(({ predictedMs }) => predictedMs !== undefined);
  const how = compares && !predicts ? ": the cheaper of two random candidates" : "";
  out.note(`Chosen by ${found.balancer}${how}.`);
  out.table(
    [
      "NODE",
      "STATUS",
      "HEALTH",
      "QUALITY",
      "CALLS",
      predicts ? "PREDICTED MS" : "COST",
      "IN FLIGHT",
      "LATENCY MS",
      "LOAD",
      "DISTANCE",
      "WEIGHT",
      "CAPACITY",
      "REASON",
    ],
    found.nodes.map((it) => row(it, found.chosen, predicts)),
  );
}

export const route: Command = defineCommand({
  summary: "Show or change how calls to a service are routed and balanced.",
  usage: [
    "route <service> [--explain] [--method NAME] [--metadata KEY=VALUE]",
    "route [service] --rules",
    "route <service> --set-rules rules.json",
    "route <service> --clear-rules",
    "route [service] --balancer round_robin",
    "route [service] --weight node-1=2 --weight node-2=0",
    "route [service] --reset",
    "route --paths <node>",
  ],
  details:
    "The balancer and weights apply to calls made by the connected node, until its process exits.\n" +
    "Without a service, they apply to all services that have no route of their own. Each change\n" +
    "replaces the previous one. For a permanent change, set plugins.services in the configuration.\n\n" +
    "--set-rules and --clear-rules apply to every node, also after restarts. They need a connection\n" +
    "to a full node.",
  options,
  async run(context) {
    const { out, positionals: [service], options: given } = context;
    const { balancer, weight, reset, affinity, method } = given;
    const changes = balancer !== undefined || weight.length > 0 || reset;
    const aboutRules = given.rules || given["clear-rules"] || given["set-rules"] !== undefined;
    if (given.paths !== undefined) {
      if (!changes && !aboutRules && service === undefined) {
        return await showPaths(await AdminClient.open(context), out, given.paths);
      }
      throw new MycnetError("usage", "--paths takes no service, and changes nothing");
    }
    if (aboutRules) {
      if (!changes) return await ruleCommand(context, service, given);
      throw new MycnetError("usage", "change the balancer or weights in a command of its own");
    }
    const call = describedCall(given);
    if (!changes && service === undefined) throw new MycnetError("usage", "name the service");
    const rule: RouteRule = reset ? {} : {
      ...(balancer !== undefined && { balancer }),
      ...(weight.length > 0 && { weights: weightsOf(weight) }),
    };
    const client = await AdminClient.open(context, { actsOnNode: changes });
    const params = { name: service };
    if (changes) {
      const changed = service === undefined
        ? await client.call("POST /api/v1/route", { body: rule })
        : await client.call("POST /api/v1/services/:name/route", { params, body: rule });
      if (service === undefined || out.json) {
        if (out.json) out.value(changed);
        else out.note("Updated the route.");
        return exitCodes.ok;
      }
    }
    const found = await client.call("GET /api/v1/services/:name/route", {
      params,
      query: { affinity, method, call },
    });
    if (out.json) out.value(found);
    else if (found.nodes.length === 0) {
      const { services } = await client.call("GET /api/v1/services");
      const hint = didYouMean(service ?? "", services.map((it) => it.service.name));
      out.note(`No node serves ${service}${hint || "."}`);
    } else if (found.nodes.every((it) => it.standing === "lacks the method")) {
      out.note(`No node that serves ${service} has the method ${JSON.stringify(method)}.`);
      return exitCodes.failed;
    } else if (given.explain) showExplanation(out, found);
    else if (found.chosen !== undefined || found.rules === undefined) out.line(found.chosen ?? "");
    else {out.note(
        `No usable node has ${printable(found.rules.destination)}. Add --explain to see why.`,
      );}
    return found.chosen === undefined ? exitCodes.failed : exitCodes.ok;
  },
});

function pathRow(it: PathInfo): readonly Cell[] {
  return [
    printable(it.via === undefined ? `${it.transport}://${it.remoteAddress}` : `via ${it.via}`),
    printable(it.localAddress ?? "-"),
    [styles[it.state], it.state],
    `${it.links}`,
    it.roundTripMs === undefined ? "-" : `${it.roundTripMs.toFixed(2)} ms`,
    `${(100 * it.loss).toFixed(1)}%`,
    it.bandwidth === undefined ? "-" : `${prettyBytes(Math.round(it.bandwidth))}/s`,
    printable(it.reason),
  ];
}

/** Prints the paths from the connected node to a peer. */
async function showPaths(client: AdminClient, out: Output, node: string): Promise<number> {
  const { paths = [], links } = await client.call("GET /api/v1/network/peers/:id", {
    params: { id: node },
  });
  if (out.json) out.value({ node, paths });
  else if (paths.length > 0) {
    const columns = ["PATH", "FROM", "STATE", "LINKS", "RTT", "LOSS", "BANDWIDTH", "REASON"];
    out.table(columns, paths.map(pathRow));
  } else {
    for (const { transport, remoteAddress, via } of links) {
      out.line(printable(`link: ${via ? `via ${via}` : `${transport}://${remoteAddress}`}`));
    }
    out.note(
      `No paths to ${printable(node)} are being measured. Paths are measured by the node that ` +
        "dialled, while there is traffic and more than one address or relay.",
    );
  }
  return exitCodes.ok;
}
