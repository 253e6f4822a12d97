/**
 * The file copy protocol between nodes.
 *
 * Requests use the message name `custom.mycnet.files`, with MessagePack in both directions. File
 * content travels as bulk transfers (core/contracts/bulk.ts).
 *
 * - Writing a file: `have`, a transfer named "mycnet.files.put" from the reported offset, `commit`.
 * - Reading a file: `stat`, `fetch` (answered by a transfer under the requester's chosen name),
 *   `digest`.
 * - Writing a folder: `make`, each file, `finish`.
 * - Reading a folder: `list`, page by page, then each file.
 * - Many small files of a folder: `store` or `load`, which carry the contents themselves.
 *
 * Incoming data goes to a partial file next to the destination, named after the transfer. `commit`
 * verifies its SHA-256 and renames it. So the destination is always the old or the new file, and a
 * transfer with the same id resumes. The requester coordinates the copy of a whole folder
 * (cli/commands/cp/tree.ts).
 */
import { z } from "zod";
import { MycnetError } from "../../../../core/mod.ts";
import { decode, defined, encode } from "@mycnet/protocols/codec";
import { isName } from "./folder.ts";
import { decodeAs } from "../../../shared/encoding/decoding.ts";

/** The message name of file requests. */
export const questionName = "custom.mycnet.files";
/** The name of upload transfers. */
export const putName = "mycnet.files.put";
/** The name prefix of download transfers. */
export const getPrefix = "mycnet.files.get.";
/** The longest path, in UTF-16 units. */
export const maxPath = 1024;
/** Maximum names examined for one page of a folder listing. */
export const pageNames = 512;
/** The limits of one `store` or `load`. */
export const batchLimits = {
  files: 256,
  /** Of all contents. */
  bytes: 1024 * 1024,
  /** A larger file is copied by itself. */
  fileBytes: 256 * 1024,
  /** The files that are read or written at once. A file system commits concurrent syncs together. */
  concurrency: 8,
};

const path = z.string().min(1).max(maxPath);
/** A path, or empty for the shared folder itself. */
const folderPath = z.string().max(maxPath);
/** Any file name, including one that may not be copied. */
const anyName = z.string().min(1).max(255);
/** A hexadecimal transfer id. The sender derives it so that the same file gets the same id. */
export const transferId: z.ZodType<string> = z.string().regex(
  /^[0-9a-f]{16,32}$/,
  "must be 16 to 32 hexadecimal digits",
);
const version = z.string().min(1).max(100);
const bytes = z.int().nonnegative();
const sha256 = z.string().regex(/^[0-9a-f]{64}$/, "must be 64 hexadecimal digits");
const mode = z.int().min(0).max(0o777);

const content = z.instanceof(Uint8Array) as z.ZodType<Uint8Array>;

/** The files of a `store`. Each `name` is a path below the request's folder. */
export const offeredFiles = z.lazy(() =>
  z.array(z.object({
    name: path,
    transfer: transferId,
    bytes: bytes.max(batchLimits.fileBytes),
    sha256,
    mode,
    modifiedAt: z.int().optional(),
    /** Without it, the node only compares the file with its destination. */
    content: content.optional(),
  })).max(batchLimits.files)
);

/** The files of a `load`. The content of one whose hash is `sha256` is left out of the answer. */
export const wantedFiles = z.lazy(() =>
  z.array(z.object({ name: path, sha256: sha256.optional() })).max(batchLimits.files)
);

const questions = z.lazy(() =>
  z.discriminatedUnion("op", [
    // Asks how many bytes of a transfer have been received.
    z.object({ op: z.literal("have"), path, transfer: transferId, total: bytes.optional() }),
    // Moves the partial file to its destination.
    z.object({
      op: z.literal("commit"),
      path,
      transfer: transferId,
      bytes,
      sha256,
      /** Permission bits. Default: those of the file that it replaces. */
      mode: mode.optional(),
      /** The default of `mode` for a new file; itself 0o644 by default. */
      newMode: mode.optional(),
      /** The modification time to set, in ms since 1970. */
      modifiedAt: z.int().optional(),
    }),
    // Removes the partial file of a transfer that will not be resumed.
    z.object({ op: z.literal("discard"), path, transfer: transferId }),
    // Creates a folder and its parents.
    z.object({
      op: z.literal("make"),
      path,
      /** Identifies the operation, so that a retry is told again that it succeeded. */
      transfer: transferId.optional(),
      /**
       * Permission bits; default 0o755. The owner's bits are always added. An existing folder is
       * unchanged.
       */
      mode: mode.optional(),
    }),
    // Ends the copy for which a folder was created. Afterwards the folder counts as pre-existing.
    z.object({ op: z.literal("finish"), path, transfer: transferId }),
    // Asks for the metadata of a file or folder.
    z.object({ op: z.literal("stat"), path: folderPath }),
    // Lists one page of a folder. `after` is the previous page's `next`.
    z.object({
      op: z.literal("list"),
      path: folderPath,
      after: anyName.optional(),
    }),
    // Starts a download at `offset`.
    z.object({
      op: z.literal("fetch"),
      path,
      offset: bytes,
      version,
      reply: z.string().startsWith(getPrefix).max(100),
    }),
    // The SHA-256 of a file.
    z.object({ op: z.literal("digest"), path, version }),
    // Writes small files to existing folders.
    z.object({ op: z.literal("store"), path: folderPath, files: offeredFiles }),
    // Reads small files.
    z.object({ op: z.literal("load"), path: folderPath, files: wantedFiles }),
  ])
);

/** Any file request, or the request of one `op`. */
export type Question<Op = string> = Extract<z.output<typeof questions>, { op: Op }>;

/** Decodes a request. @throws `invalid_argument` naming the field. */
export function readQuestion(body: Uint8Array): Question {
  let value: unknown;
  try {
    value = decode(body);
  } catch {
    throw new MycnetError("invalid_argument", "malformed file request");
  }
  return check(questions, value, "the request");
}

const count = z.int().nonnegative();
const stat = z.object({
  kind: z.enum(["file", "folder"]),
  /** In bytes; 0 for a folder. */
  size: bytes,
  /** Changes when the file does. Derived from its size, times and inode. */
  version,
  mode,
  /** The modification time, in ms since 1970. */
  modifiedAt: z.int(),
});

const answers = {
  /** `inPlace` is the size of the existing file. It is sent only to nodes with read access. */
  have: z.object({ bytes, inPlace: bytes.optional() }),
  commit: z.object({}),
  discard: z.object({}),
  make: z.object({ made: z.boolean() }),
  finish: z.object({}),
  stat,
  list: z.lazy(() =>
    z.object({
      // Prevents path traversal by a name from another node.
      entries: z.array(z.object({ name: anyName.refine(isName), ...stat.shape })).max(pageNames),
      /** Names that are not allowed in a path, as far as they can be displayed. */
      unfit: z.array(anyName).max(pageNames),
      /** The numbers of symbolic links and special files left out of this page. */
      skipped: z.object({ links: count, special: count }),
      /** The names of those links. */
      links: z.array(anyName).max(pageNames),
      /** The last name examined, or undefined on the last page. */
      next: anyName.optional(),
    })
  ),
  fetch: z.object({ bytes }),
  digest: z.object({ sha256 }),
  /** For each file. `needed` asks for its content, and `skipped` for an upload of that file alone. */
  store: z.lazy(() =>
    z.object({ outcomes: z.array(z.enum(["stored", "unchanged", "needed", "skipped"])) })
  ),
  /** For each file; null if it must be downloaded by itself. */
  load: z.lazy(() =>
    z.object({ files: z.array(stat.extend({ sha256, content: content.optional() }).nullable()) })
  ),
};

/** The response to each request. */
export type Answer<Op extends Question["op"]> = z.output<(typeof answers)[Op]>;

/** Decodes a response. @throws `internal` if it is malformed. */
export function readAnswer<Op extends Question["op"]>(op: Op, body: Uint8Array): Answer<Op> {
  const message = "malformed response to a file request";
  return decodeAs<unknown>(answers[op], body, "internal", message) as Answer<Op>;
}

/** Encodes a request or response. */
export function written(value: object): Uint8Array<ArrayBuffer> {
  return encode(defined(value));
}

/** Parses the metadata of an upload. @throws `invalid_argument`. */
export function readPut(metadata: unknown): { readonly path: string; readonly transfer: string } {
  return check(z.object({ path, transfer: transferId }), metadata, "the transfer");
}

function check<T>(schema: z.ZodType<T>, value: unknown, what: string): T {
  const parsed = schema.safeParse(value);
  if (parsed.success) return parsed.data;
  const [{ path, message }] = parsed.error.issues;
  const field = path.length === 0 ? what : path.join(".");
  throw new MycnetError("invalid_argument", `${field}: ${message}`);
}
