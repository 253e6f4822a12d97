/** The subcommands of `mycnet sessions` for what a consumer has set aside or parked. */
import type { CommandContext } from "../../command.ts";
import { ask, dataOptions, showKey } from "./session_data.ts";

/** The options of these subcommands. */
export const consumerOptions = {
  ...dataOptions,
  add: {
    type: "string",
    value: "KEY",
    description: "With set-aside: let the consumer go past this key.",
  },
} as const;

type Context = CommandContext<typeof consumerOptions>;

/** The subcommands, by name. */
export const consumerCommands = { "set-aside": setAside, "retry-consumer": retryConsumer };

async function setAside(context: Context, type: string, name: string): Promise<void> {
  const { out, options: { add: key } } = context;
  if (key === undefined) return await listKeys(context, type, name);
  await ask(context, "POST /api/v1/sessions/:type/consumer/set-aside", {
    params: { type },
    query: { name, key },
  });
  if (out.json) out.value({ type, consumer: name, key });
  else out.note(`The consumer will go past ${showKey(key)}, and retry it at its current state.`);
}

async function retryConsumer(context: Context, type: string, name: string): Promise<void> {
  const { out } = context;
  const { wasParked } = await ask(context, "POST /api/v1/sessions/:type/consumer/retry", {
    params: { type },
    query: { name },
  });
  if (out.json) out.value({ type, consumer: name, wasParked });
  else if (wasParked) out.note("The parked work gets one more attempt.");
  else out.note("The consumer has parked nothing.");
}

async function listKeys(context: Context, type: string, name: string): Promise<void> {
  const { out } = context;
  const { keys } = await ask(context, "GET /api/v1/sessions/:type/consumer/set-aside", {
    params: { type },
    query: { name },
  });
  if (out.json) out.value({ type, consumer: name, keys });
  else if (keys.length === 0) out.note("No key is set aside.");
  else out.table(["KEY", "REASON"], keys.map((it) => [showKey(it.key), it.reason]));
}
