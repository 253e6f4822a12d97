/**
 * The gossip commands: members (including Serf agents), round-trip times, events, queries and keys.
 */
import {
  type ErrorCode,
  errorCodes,
  type KeyringReply,
  type Member,
  MycnetError,
  type NodeState,
} from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { readEvents } from "../../server_events.ts";
import {
  type Command,
  type CommandContext,
  defineCommand,
  keyValue,
  tagsText,
} from "../../command.ts";
import { type Cell, exitCodes, type Output, printable, type Style } from "../../output.ts";
import { releaseOfTags } from "../../../plugins/shared/node/release.ts";
import { type NodeRelease, withReleases } from "../../releases.ts";
import type { BodyOf, ItemOf } from "../../../plugins/catalog/admin_api.ts";

const stateStyles: Readonly<Record<NodeState, Style>> = {
  alive: "green",
  suspect: "yellow",
  joining: "yellow",
  dead: "red",
  left: "dim",
};

function row(member: Member & NodeRelease, detailed: boolean): readonly Cell[] {
  const { id, address, state, tags, incarnation, phi, distanceMs, since } = member;
  const release = member.node === undefined ? "-" : `${member.release ?? "?"}`;
  const common: readonly Cell[] = [id, address, [stateStyles[state], state], release];
  if (!detailed) return [...common, tagsText(tags)];
  return [
    ...common,
    `${incarnation}`,
    new Date(since).toISOString().replace(/\.\d+Z$/, "Z"),
    phi === undefined ? "-" : phi.toFixed(2),
    distanceMs === undefined ? "-" : `${distanceMs.toFixed(2)} ms`,
    tagsText(tags),
  ];
}

export const members: Command = defineCommand({
  summary: "List the cluster's gossip members.",
  usage: ["members [id] [options]"],
  examples: ["members --state dead"],
  details:
    "Serf agents are listed too. With an id, shows the details of that member. --detailed adds the\n" +
    "incarnation number, the time of the last state change, phi (the failure detector's suspicion\n" +
    "level) and the estimated round-trip time.",
  options: {
    ...adminOptions,
    detailed: { type: "boolean", description: "Show more columns." },
    state: {
      type: "string",
      value: "STATE",
      description: "Only members in this state: alive, suspect, dead, left.",
    },
  },
  async run(context) {
    const { out, options, positionals: [id] } = context;
    const client = await AdminClient.open(context);
    if (id !== undefined) {
      out.value(await client.call("GET /api/v1/network/members/:id", { params: { id } }));
      return exitCodes.ok;
    }
    const found = await client.call("GET /api/v1/network/members");
    const listed = found.members
      .filter((it) => options.state === undefined || it.state === options.state)
      .toSorted((a, b) => a.id < b.id ? -1 : 1)
      .map((it) => ({ ...it, release: it.node && releaseOfTags(it.tags) }));
    // The release is left out of tags that are too long.
    const shown = await withReleases(client, listed, (it) => !!it.node && it.state === "alive");
    if (out.json) out.value({ members: shown });
    else {
      const more = options.detailed ? ["INCARNATION", "SINCE", "PHI", "DISTANCE"] : [];
      out.table(
        ["MEMBER", "ADDRESS", "STATE", "RELEASE", ...more, "TAGS"],
        shown.map((it) => row(it, options.detailed)),
      );
    }
    return exitCodes.ok;
  },
});

export const rtt: Command = defineCommand({
  summary: "Estimate the round-trip time between two members.",
  usage: ["rtt <a> [b] [options]"],
  details:
    "The estimate comes from network coordinates (Vivaldi), so no packet is sent. Without b, it is\n" +
    "the time to the connected node.",
  options: adminOptions,
  async run(context) {
    const { out, positionals: [a, b] } = context;
    const client = await AdminClient.open(context);
    const other = b ?? (await client.call("GET /api/v1/network/gossip")).node;
    const found = await client.call("GET /api/v1/network/gossip/rtt", {
      query: { from: a, to: other },
    });
    if (out.json) out.value(found);
    else out.line(`${found.from} to ${found.to}: ${found.distanceMs.toFixed(3)} ms`);
    return exitCodes.ok;
  },
});

export const event: Command = defineCommand({
  summary: "Send a user event to every member of the cluster.",
  usage: ["event <name> [payload] [options]"],
  details:
    "Name and payload are limited to 512 bytes together. Events spread by gossip to every live\n" +
    "member, including Serf agents. They are not acknowledged.",
  options: {
    ...adminOptions,
    "no-coalesce": {
      type: "boolean",
      description: "Tell Serf agents to deliver every event, not only the latest of a name.",
    },
  },
  async run(context) {
    const { out, options, positionals: [name, payload = ""] } = context;
    const client = await AdminClient.open(context);
    const sent = await client.call("POST /api/v1/network/gossip/event", {
      body: {
        name,
        payload,
        coalesce: !options["no-coalesce"],
      },
    });
    if (out.json) out.value(sent);
    else out.note(`Sent the event ${JSON.stringify(name)}.`);
    return exitCodes.ok;
  },
});

const specs = {
  ...adminOptions,
  to: {
    type: "string",
    multiple: true,
    value: "ID",
    description: "Query only this member. May be repeated.",
  },
  tag: {
    type: "string",
    multiple: true,
    value: "K=REGEXP",
    description: "Query only members whose tag matches. May be repeated.",
  },
  ack: { type: "boolean", description: "Request acknowledgements too." },
  timeout: {
    type: "string",
    short: "t",
    value: "5s",
    description: "How long to wait for responses. Default: scales with the cluster size.",
  },
} as const;

function bodyOf(
  { options, positionals }: CommandContext<typeof specs>,
): BodyOf<"POST /api/v1/network/gossip/query"> {
  const [name, payload = ""] = positionals;
  const { to, tag, ack, timeout } = options;
  return {
    name,
    payload,
    ack,
    ...(to.length === 0 ? {} : { nodes: to }),
    ...(tag.length === 0
      ? {}
      : { tags: Object.fromEntries(tag.map((it) => keyValue(it, "--tag"))) }),
    ...(timeout === undefined ? {} : { timeout }),
  };
}

function failure(data: string): MycnetError {
  const { code, detail } = JSON.parse(data);
  return new MycnetError(
    Object.hasOwn(errorCodes, code) ? code as ErrorCode : "internal",
    String(detail),
  );
}

export const query: Command = defineCommand({
  summary: "Send a query to every member, and print the responses as they arrive.",
  usage: ["query <name> [payload] [options]"],
  details: "Exits with 1 if no member responded in time.",
  options: specs,
  async run(context) {
    const { io, out, signal } = context;
    const body = bodyOf(context);
    const client = await AdminClient.open(context);
    const response = await client.request("POST /api/v1/network/gossip/query", {
      body,
      headers: { accept: "text/event-stream" },
    });
    let responses = 0, acks = 0;
    try {
      for await (const { name, data } of readEvents(response.body!)) {
        if (name === "error") throw failure(data);
        if (name === "end") break;
        if (name !== "item") continue;
        const reply = JSON.parse(data) as ItemOf<"POST /api/v1/network/gossip/query">;
        if (reply.kind === "ack") acks++;
        else responses++;
        if (out.json) out.line(data);
        else if (reply.kind === "ack") out.line(`${printable(reply.from)} acknowledged`);
        else {
          const text = reply.payload ?? `base64 ${reply.payloadBase64}`;
          out.line(`${printable(reply.from)}: ${printable(text)}`);
        }
        if (io.stdout.broken) return exitCodes.ok; // The reader has exited, as with `| head`.
      }
    } catch (error) {
      if (signal.aborted) throw signal.reason;
      throw error;
    }
    if (!out.json) {
      out.note(`${responses} responses${body.ack ? `, ${acks} acknowledgements` : ""}.`);
    }
    return responses + acks > 0 ? exitCodes.ok : exitCodes.failed;
  },
});

type KeyringOperation = "list" | "install" | "use" | "remove";

function show(reply: KeyringReply, operation: string, out: Output): void {
  const failures = Object.entries(reply.failures);
  if (operation === "list" && Object.keys(reply.keys).length > 0) {
    out.table(
      ["KEY", "MEMBERS", "IN USE"],
      Object.entries(reply.keys).map(([key, count]) => [
        key,
        `${count} of ${reply.members}`,
        reply.primaryKeys[key] === undefined ? "" : `by ${reply.primaryKeys[key]}`,
      ]),
    );
  }
  const silent = reply.members - reply.replies;
  out.note(
    `${reply.replies} of ${reply.members} members ` +
      `responded${failures.length === 0 ? "" : `, ${failures.length} with an error`}${
        silent > 0 ? `; run it again when the other ${silent} can be reached` : ""
      }.`,
  );
  for (const [member, message] of failures) {
    out.note(`  ${printable(member)}: ${printable(message)}`);
  }
}

export const keyring: Command = defineCommand({
  summary: "List, install, use or remove gossip encryption keys.",
  usage: [
    "keyring",
    "keyring list",
    "keyring install <key>",
    "keyring use <key>",
    "keyring remove <key>",
  ],
  details:
    "A key is 16, 24 or 32 bytes in base64 (`openssl rand -base64 32`). To rotate without downtime,\n" +
    "install the new key, use it, then remove the old one. Start each step only after all members\n" +
    "have confirmed the previous one. Exits with 1 unless every member succeeded.",
  options: adminOptions,
  async run(context) {
    const { out, positionals: [word = "list", key] } = context;
    const operation = word as KeyringOperation;
    const client = await AdminClient.open(context);
    const reply = operation === "list"
      ? await client.call("GET /api/v1/network/gossip/keyring")
      : await client.call("POST /api/v1/network/gossip/keyring", { body: { operation, key } });
    if (out.json) out.value(reply);
    else show(reply, operation, out);
    const complete = reply.replies === reply.members && Object.keys(reply.failures).length === 0;
    return complete ? exitCodes.ok : exitCodes.failed;
  },
});

export const forceLeave: Command = defineCommand({
  summary: "Mark a failed member as left, so that the others stop reconnecting to it.",
  usage: ["force-leave <id> [--prune] [options]"],
  details:
    "A member that is still alive rejoins automatically. With --prune, it is removed from all member\n" +
    "lists at once, instead of being shown as left for a while.",
  options: {
    ...adminOptions,
    prune: { type: "boolean", description: "Remove it from all member lists at once." },
  },
  async run(context) {
    const { out, options, positionals: [id] } = context;
    const client = await AdminClient.open(context, { actsOnNode: true });

    const done = await client.call("POST /api/v1/network/gossip/force-leave", {
      body: { id, prune: options.prune },
    });
    if (out.json) out.value(done);
    else out.note(`Marked ${id} as left.`);
    return exitCodes.ok;
  },
});
