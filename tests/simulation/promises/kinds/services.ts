/** The kinds of work that go to any node that serves a name. */
import { z } from "zod";
import { defineService, type Node } from "../../../../mod.ts";
import { type Handler, type Kind, schemaOf } from "./adapter.ts";

/** A service with one method for calls and one for streams, which both run the same handler. */
function serviceOf(name: string, version: number) {
  const input = schemaOf(version);
  const service = defineService(name, {
    version,
    methods: { call: { input, output: z.void() }, open: { input, stream: z.null() } },
  });
  return {
    serve: (node: Node, run: Handler) =>
      node.serve(service, {
        call: run,
        async *open(input) {
          await run(input);
          yield null;
        },
      }),
    submit: (node, input, options) => node.client(service).call(input, options),
    open: (node, input, options) => Array.fromAsync(node.client(service).open(input, options)),
  };
}

export const serviceCall: Kind = {
  name: "service call",
  guarantee: "at most once",
  define: serviceOf,
};

export const stream: Kind = {
  name: "stream",
  guarantee: "at most once",
  define(name, version) {
    const { serve, open } = serviceOf(name, version);
    return { serve, submit: open };
  },
};

export const regionCall: Kind = {
  name: "region call",
  guarantee: "at most once",
  define(name, version) {
    const { serve, submit } = serviceOf(name, version);
    return {
      serve: (node, run) =>
        node.hostRegion(name, { bytes: 4096 }, (region) => {
          serve(node, async (input) => {
            await run(input);
            await region.update(() => region.bytes[0]++);
          });
        }),
      submit,
    };
  },
};
