/** The kinds of work that go to particular nodes. */
import { z } from "zod";
import { defineMessage, defineTopic } from "../../../../mod.ts";
import { type Kind, schemaOf } from "./adapter.ts";

/** A message that is not stored cannot wait. Its receiver keeps unknown fields only if its schema is loose. */
function looseSchemaOf(version: number) {
  return schemaOf(version).loose();
}

export const request: Kind = {
  name: "request",
  guarantee: "at most once",
  define(name, version) {
    const message = defineMessage(`custom.${name}`, schemaOf(version), z.null());
    return {
      serve: (node, run) => node.handle(message, (input) => run(input).then(() => null)),
      submit: (node, input, options) => node.request("server", message, input, options),
    };
  },
};

export function messageKind(reliability: "best-effort" | "high" | "guaranteed"): Kind {
  const isStored = reliability === "guaranteed";
  return {
    name: `${reliability} message`,
    guarantee: isStored ? "at least once" : "at most once",
    isStored,
    define(name, version) {
      const schema = isStored ? schemaOf(version) : looseSchemaOf(version);
      const message = defineMessage(`custom.${name}`, schema);
      return {
        serve: (node, run) => node.handle(message, run),
        submit: (node, input, { timeout, signal, priority }) =>
          node.send("server", message, input, { reliability, ttl: timeout, signal, priority }),
      };
    },
  };
}

export const topic: Kind = {
  name: "topic",
  guarantee: "at most once",
  define(name, version) {
    const definition = defineTopic(name, looseSchemaOf(version));
    return {
      serve: (node, run) => node.subscribe(definition, {}, run),
      submit: (node, input) => node.publish(definition, {}, input),
    };
  },
};

export const transfer: Kind = {
  name: "transfer",
  guarantee: "at most once",
  define: (name) => ({
    serve: (node, run) =>
      node.bulk.handle(name, async (transfer) => {
        let json = "";
        for await (const chunk of transfer.accept()) json += new TextDecoder().decode(chunk);
        const input = JSON.parse(json);
        await run({ ...input, details: { ...input.details, ...transfer.metadata } });
      }),
    submit(node, input, { signal }) {
      const chunks = [new TextEncoder().encode(JSON.stringify(input))];
      // Chunks are not copied, so only the metadata is an input that the caller may change.
      const metadata = input.details.text.length < 100 ? input.details : {};
      const source = () => ReadableStream.from(chunks);
      return node.bulk.send("server", name, source, { signal, metadata });
    },
  }),
};
