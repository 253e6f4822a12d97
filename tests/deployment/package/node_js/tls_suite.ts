// The conformance suite of `tls`, for `node --test`. The package does not export that plugin.
import { readdirSync } from "node:fs";
import { transportConformance } from "@mycnet/runtime/testing";

const folder = new URL("dist/npm/", import.meta.resolve("@mycnet/runtime/package.json"));
const name = readdirSync(folder).find((it) => /^tls-\w+\.js$/.test(it));
transportConformance((await import(new URL(name, folder).href)).default);
