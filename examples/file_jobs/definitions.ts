/** What the nodes and the page share. The page imports only the types. */
import { defineQueue, defineService, defineTable } from "@mycnet/runtime";
import { z } from "zod";

const bytes = z.instanceof(Uint8Array);
const file = z.object({ name: z.string(), parts: z.int(), length: z.int() });

export const files = defineService("files", {
  version: 1,
  methods: {
    upload: { input: z.object({ name: z.string().max(200) }), upload: bytes, output: z.string() },
    download: { input: z.object({ id: z.string() }), stream: bytes, idempotent: true },
  },
});

export const compress = defineQueue("compress", { version: 1, input: file, output: file });

/** The pieces of all files, so that any node can read them. A large site would use S3. */
export const parts = defineTable("parts", { state: z.object({ bytes }), expireAfter: "1d" });
