/** The empty program, after it has imported what a node needs of npm and of `node:`. */
import "@logtape/logtape";
import "@msgpack/msgpack";
import "croner";
import "hono";
import "node:crypto";
import "node:dgram";
import "node:dns/promises";
import "node:sqlite";
import "node:tls";
import "node:worker_threads";
import "node:zlib";
import "zod";
import "./empty.ts";
