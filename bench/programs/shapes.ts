/** The server or the caller of bench/shapes.ts: a node, or with `port` plain HTTP with JSON. */
import { z } from "zod";
import { defineService } from "../../mod.ts";
import { type Commands, programArgument, serveCommands } from "../lib/program.ts";
import {
  alphabets,
  below,
  invoice,
  listOf,
  newId,
  newInvoice,
  repeat,
  words,
} from "./sample_data.ts";
import { startNode } from "./sessions.ts";

/** A value that is sent and returned. */
interface Shape {
  readonly schema: z.ZodType;
  /** The schema of the value after JSON, if that differs. */
  readonly jsonSchema?: z.ZodType;
  readonly value: unknown;
}

/** What the benchmark asks a caller for. */
export interface ShapeCalls {
  readonly name: keyof typeof shapes;
  readonly count: number;
}

const inFlight = 4;
const row = z.object({ id: z.int(), name: z.string(), title: z.string(), score: z.number() });

function newRow(id: number, letters?: string): z.output<typeof row> {
  return { id, name: words(2, letters), title: words(7, letters), score: below(1e6) / 1000 };
}

function rowsIn(letters: string): Shape {
  return { schema: z.array(row), value: listOf(1000, (at) => newRow(at, letters)) };
}

const shapes = {
  nested: { schema: z.array(invoice), value: listOf(120, newInvoice) },
  refined: {
    schema: z.array(invoice.refine((it) => it.items.length > 0)),
    value: listOf(120, newInvoice),
  },
  english: rowsIn(alphabets.english),
  french: rowsIn(alphabets.french),
  russian: rowsIn(alphabets.russian),
  dated: {
    schema: z.array(row.extend({ changedAt: z.date() })),
    jsonSchema: z.array(row.extend({ changedAt: z.coerce.date() })),
    value: listOf(1000, (at) => ({ ...newRow(at), changedAt: new Date(1.7e12 + below(1e11)) })),
  },
  keyed: {
    schema: z.record(z.string(), row),
    value: Object.fromEntries(listOf(1000, (at) => [newId(), newRow(at)])),
  },
  articles: { schema: z.array(z.string()), value: listOf(100, () => `${words(150)} it’s`) },
} satisfies Record<string, Shape>;

function callsThrough(call: (name: ShapeCalls["name"]) => Promise<unknown>): Commands {
  return {
    call(argument) {
      const { name, count } = argument as ShapeCalls;
      return repeat(count, inFlight, () => call(name));
    },
    settled: () => call("articles").then(() => {}),
  };
}

/** Like a node, it validates the input and the output. */
async function echo(request: Request): Promise<Response> {
  const name = new URL(request.url).pathname.slice(1) as ShapeCalls["name"];
  const { schema, jsonSchema = schema }: Shape = shapes[name];
  return Response.json(schema.parse(jsonSchema.parse(await request.json())));
}

async function runHttp(port: number, isServer: boolean): Promise<void> {
  await using _server = isServer
    ? Deno.serve({ hostname: "127.0.0.1", port, onListen() {} }, echo)
    : undefined;
  await serveCommands(
    "",
    callsThrough(async (name) => {
      const body = JSON.stringify(shapes[name].value);
      const response = await fetch(`http://127.0.0.1:${port}/${name}`, { method: "POST", body });
      return await response.json();
    }),
  );
}

async function runNode(): Promise<void> {
  const entries = Object.entries<Shape>(shapes);
  const methods = Object.fromEntries(
    entries.map(([name, { schema }]) => [name, { input: schema, output: schema }]),
  );
  const service = defineService("echo", { version: 1, methods });
  await using node = await startNode();
  if (node.self.type === "sclerotia") {
    node.serve(service, Object.fromEntries(entries.map(([name]) => [name, (it: unknown) => it])));
  }
  const client = node.client(service);
  await serveCommands("", callsThrough((name) => client[name](shapes[name].value)));
}

const { port, isServer = false } = programArgument<{ port?: number; isServer?: boolean }>();
await (port === undefined ? runNode() : runHttp(port, isServer));
