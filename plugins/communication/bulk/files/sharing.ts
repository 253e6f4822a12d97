/** Answers other nodes' requests for the files of a shared folder. */
import { resolve } from "node:path";
import { FairShareQuota, MycnetError } from "../../../../core/mod.ts";
import type { Principal } from "@mycnet/protocols/identity";
import { Batches } from "./batches.ts";
import type { FilesScope } from "./needs.ts";
import { Folder, PrivateFiles } from "./folder.ts";
import { FolderReader, Sender } from "./sender.ts";
import { FolderMaker, Receiver } from "./receiver.ts";
import {
  type Answer,
  putName,
  type Question,
  questionName,
  readQuestion,
  written,
} from "./protocol.ts";

/**
 * Maximum concurrent requests per node; the total is twice this. Each may open and read a whole
 * file.
 */
const maxQuestions = 64;

/** The operations that need write access. */
const writes: ReadonlySet<Question["op"]> = new Set([
  "have",
  "commit",
  "discard",
  "make",
  "finish",
  "store",
]);

/** @throws `permission_denied`. */
function checkAllowed(
  { id, type }: Principal,
  { allow, read, write }: FilesScope["config"],
  writes: boolean,
): void {
  const isNamed = allow.nodes?.includes(id);
  // A rule that names nobody is for full nodes.
  const hasType = allow.types?.includes(type) ??
    (allow.nodes !== undefined || type === "sclerotia");
  if (!hasType || isNamed === false) {
    const message = `node "${id}" (${type}) may not use the shared folder: list it in "allow" ` +
      "of the files plugin on the node that shares it";
    throw new MycnetError("permission_denied", message);
  }
  if (writes ? write : read) return;
  throw new MycnetError(
    "permission_denied",
    writes
      ? `writing files is disabled on this node: "write" is not set in the files plugin`
      : `reading files is disabled on this node: "read" is false in the files plugin`,
  );
}

/** Shares a folder until the plugin stops. */
export async function shareFolder(scope: FilesScope, root: string): Promise<{ root: string }> {
  const { config, host, needs, signal } = scope;
  const { messenger, bulk } = needs;
  const own = new PrivateFiles(() => needs.privates, () => host.now());
  const folder = await Folder.open(resolve(needs.settings.baseDir, root), own);
  const { maxBytes, partTtl } = config;
  const receiver = new Receiver({ host, folder, disks: needs.disks, maxBytes, partTtlMs: partTtl });
  scope.own(receiver);
  if (config.write) void receiver.sweeper.searchTree(folder.root);
  const sender = new Sender({ host, folder, bulk, signal });
  const making = new FolderMaker(folder);
  const listing = new FolderReader(folder);
  const batches = new Batches({
    folder,
    receiver,
    disks: needs.disks,
    maxBytes,
    mayRead: config.read,
  });
  const have = async (question: Question<"have">): Promise<Answer<"have">> => {
    const { bytes, ...more } = await receiver.have(question);
    // Only nodes with read access may learn the size of the existing file.
    return config.read ? { bytes, ...more } : { bytes };
  };
  const answer = (question: Question, from: Principal): Promise<object | void> => {
    switch (question.op) {
      case "have":
        return have(question);
      case "commit":
        return receiver.commit(question);
      case "discard":
        return receiver.discard(question);
      case "make":
        return making.make(question);
      case "finish":
        return making.finish(question);
      case "stat":
        return sender.stat(question);
      case "list":
        return listing.list(question, from.id);
      case "fetch":
        return sender.fetch(question, from.id);
      case "digest":
        return sender.digest(question);
      case "store":
        return batches.store(question);
      case "load":
        return batches.load(question);
    }
  };
  const underWay = new FairShareQuota(2 * maxQuestions);
  scope.own(messenger.handle(questionName, async (bytes, { from }) => {
    const question = readQuestion(bytes);
    checkAllowed(from, config, writes.has(question.op));
    if (!underWay.take(from.id)) {
      const message =
        `too many pending file requests from "${from.id}" (${underWay.of(from.id)}); retry ` +
        "when some have completed";
      throw new MycnetError("overloaded", message);
    }
    try {
      return written(await answer(question, from) ?? {});
    } finally {
      underWay.give(from.id);
    }
  }));
  const puts = bulk.handle(putName, async (transfer) => {
    checkAllowed(transfer.from, config, true);
    await receiver.put(transfer);
  });
  // Without its reload guard: a running upload must not delay a change of who may write.
  scope.own({ [Symbol.dispose]: () => puts[Symbol.dispose]() });
  return { root: folder.root };
}
