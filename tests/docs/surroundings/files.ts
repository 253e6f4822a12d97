/** The surroundings of the excerpts in docs/guides/files.md. */
import { client } from "@mycnet/client";
import { defineService } from "@mycnet/runtime";
import { z } from "zod";

const bytes = z.instanceof(Uint8Array);
const input = z.object({ id: z.string() });
const service = defineService("photos", {
  version: 1,
  methods: { store: { input, upload: bytes, output: z.void() }, read: { input, stream: bytes } },
});
export const photos = client<typeof service>("");
export declare const id: string;
export declare const file: File;
