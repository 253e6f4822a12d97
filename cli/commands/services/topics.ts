/** `mycnet topics`: publishes to a topic, or listens to one, through a running node. */
import { MycnetError, textOf } from "../../../core/mod.ts";
import { parseJson } from "../../../plugins/shared/http/json_values.ts";
import { AdminClient, adminOptions, explainMissingRoute } from "../../admin_client.ts";
import { type Command, type CommandContext, defineCommand, keyValue } from "../../command.ts";
import { following } from "../../following.ts";
import { exitCodes, printable, printableJson } from "../../output.ts";

const options = {
  param: {
    type: "string",
    multiple: true,
    value: "NAME=TEXT",
    description: "A parameter of the topic. With listen, one that is left out matches anything.",
  },
  count: { type: "string", value: "N", description: "listen: exit after this many values." },
  ...adminOptions,
} as const;

type Context = CommandContext<typeof options>;

function paramsOf({ options }: Context): Record<string, string> {
  return Object.fromEntries(options.param.map((it) => keyValue(it, "--param")));
}

function parseArgument(json: string): unknown {
  try {
    return parseJson(json);
  } catch (error) {
    throw new MycnetError("usage", `topics publish: the value is not JSON: ${textOf(error)}`, {
      remedy: `Quote a string twice, as in '"hello"'.`,
    });
  }
}

async function publish(context: Context, topic: string, json: string): Promise<void> {
  const { out, options } = context;
  if (options.count !== undefined) {
    throw new MycnetError("usage", "--count: applies only to listen");
  }
  const body = { topic, params: paramsOf(context), value: parseArgument(json) };
  const client = await AdminClient.open(context);
  await client.call("POST /api/v1/topics/publish", { body });
  if (out.json) out.value({ published: true });
  else out.note("Published.");
}

async function listen(context: Context, topic: string): Promise<void> {
  const { io, out, options: { count } } = context;
  if (count !== undefined && !/^[1-9]\d*$/.test(count)) {
    throw new MycnetError("usage", `--count ${count}: give a whole number of at least 1`);
  }
  const query = { topic, params: new URLSearchParams(paramsOf(context)).toString() };
  const open = (client: AdminClient) => client.follow("GET /api/v1/topics/listen", { query });
  let left = Number(count ?? Infinity);
  for await (const item of following(context, open, { lost: (notice) => out.note(notice) })) {
    if (out.json) out.line(printableJson(item));
    else if (item.type === "subscribed") out.note(`Listening to ${topic}.`);
    else if (item.type === "value") {
      out.line(`${item.from} ${printableJson(item.params)} ${printableJson(item.value)}`);
    } else if (item.reason === "backlog") out.note(`Dropped ${item.dropped} values.`);
    else out.note(`Values from ${printable(item.from)} may be missing.`);
    if (item.type === "value") left--;
    if (left === 0 || io.stdout.broken) return;
  }
}

/** The command. */
export const topics: Command = defineCommand({
  summary: "Publish a value to a topic, or print the values that others publish.",
  usage: ["topics publish <topic> <value> [options]", "topics listen <topic> [options]"],
  details:
    "Write the topic's name as it was defined, such as 'reading.{site}.{device}', and give\n" +
    "its parameters with --param site=ams. A value is JSON, as for `mycnet store`. Subscribers\n" +
    "check it against their schema. Both subcommands need a token with the scope operate.",
  options,
  async run(context) {
    const [verb, topic, value] = context.positionals;
    const explain = explainMissingRoute("mycnet topics");
    if (verb === "publish") await publish(context, topic, value).catch(explain);
    else await listen(context, topic).catch(explain);
    return exitCodes.ok;
  },
});
