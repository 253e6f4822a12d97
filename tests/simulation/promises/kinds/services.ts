/** The kinds of work that go to any node that serves a name. */
import { z } from "zod";
import { defineService, type Node } from "../../../../mod.ts";
import { type Handler, type Kind, schemaOf } from "./adapter.ts";

/** A service with methods for calls, streams and uploads, which all run the same handler. */
function serviceOf(name: string, version: number) {
  const input = schemaOf(version);
  const service = defineService(name, {
    version,
    methods: {
      call: { input, output: z.void() },
      open: { input, stream: z.null() },
      store: { input, upload: z.instanceof(Uint8Array), output: z.void() },
    },
  });
  return {
    serve: (node: Node, run: Handler) =>
      node.serve(service, {
        call: run,
        async *open(input) {
          await run(input);
          yield null;
        },
        async store(input, { upload }) {
          await run(input);
          await Array.fromAsync(upload);
        },
      }),
    submit: (node, input, options) => node.client(service).call(input, options),
    open: (node, input, options) => Array.fromAsync(node.client(service).open(input, options)),
    store: (node, input, options) =>
      node.client(service).store(input, [new Uint8Array(8)], options),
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

export const upload: Kind = {
  name: "upload",
  guarantee: "at most once",
  define(name, version) {
    const { serve, store } = serviceOf(name, version);
    return { serve, submit: store };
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
