/** Checks the links of Markdown files, and the pages that source and messages refer to. */
import { dirname, join } from "node:path/posix";
import { type Finding, lineAt, type SourceFile } from "../lint/tree.ts";

const index = "docs/README.md";

const codeBlock = /^ *(`{3,})[^]*?^ *\1$/gm;
const codeSpan = /`[^`\n]*`/g;
/** The target of an inline link or image, or of a link definition. */
const linkTarget = /(?<=\]\()[^\s)]+|(?<=^\[[^\]\n]+\]: +)\S+/gm;
const urlScheme = /^[a-z][a-z+]*:/;
/** A page's path from the root, with an anchor after it or `"A heading" in` before it. */
const mention = /(?:"([^"\n]+)" in )?(?<![\w-])(docs\/[\w/-]+\.md)(?:#([\w-]+))?/g;

/** Removes the matches but keeps their line breaks, so that line numbers stay right. */
function without(text: string, pattern: RegExp): string {
  return text.replace(pattern, (match) => match.replace(/[^\n]/g, ""));
}

/** The anchor that GitHub gives a heading. */
function anchorOf(heading: string): string {
  return heading.replace(/\]\([^)]*\)/g, "").toLowerCase().replace(/[^\p{L}\p{N}_ -]/gu, "")
    .replaceAll(" ", "-");
}

/** The anchors of a page. A repeated heading gets `-1`, `-2` and so on. */
function anchorsOf(text: string): Set<string> {
  const anchors = new Set<string>();
  for (const [, heading] of without(text, codeBlock).matchAll(/^#+ (.*)/gm)) {
    const first = anchorOf(heading);
    let anchor = first;
    for (let count = 1; anchors.has(anchor); count++) anchor = `${first}-${count}`;
    anchors.add(anchor);
  }
  return anchors;
}

interface Reference {
  readonly line: number;
  /** Relative to the root. */
  readonly target: string;
  readonly anchor?: string;
}

/** The relative links of a Markdown file. */
export function linksOf({ path, text }: SourceFile): Reference[] {
  if (!path.endsWith(".md")) return [];
  const prose = without(without(text, codeBlock), codeSpan);
  return [...prose.matchAll(linkTarget)].filter(([link]) => !urlScheme.test(link)).map((match) => {
    const [file, anchor] = match[0].split("#");
    const target = file === "" ? path : join(dirname(path), file);
    return { line: lineAt(prose, match.index), target, anchor };
  });
}

/** The pages that any file names by their path, other than in a link or a URL. */
function mentionsOf({ path, text }: SourceFile): Reference[] {
  const unlinked = path.endsWith(".md") ? without(text, linkTarget) : text;
  const local = without(unlinked, /https?:\/\/\S+/g);
  return Array.from(local.matchAll(mention), ({ 1: heading, 2: target, 3: anchor, index }) => ({
    line: lineAt(local, index),
    target,
    anchor: heading === undefined ? anchor : anchorOf(heading),
  }));
}

/**
 * Reports each link or mention of a file or heading that does not exist.
 * @param exists tests a path that is not in `files`, such as a folder or a picture.
 */
export function checkLinks(
  files: readonly SourceFile[],
  exists: (path: string) => boolean,
): Finding[] {
  const pages = files.filter(({ path }) => path.endsWith(".md"));
  const anchors = new Map(pages.map(({ path, text }) => [path, anchorsOf(text)]));
  const findings: Finding[] = [];
  for (const file of files) {
    for (const { line, target, anchor } of [...linksOf(file), ...mentionsOf(file)]) {
      if (!anchors.has(target) && !exists(target)) {
        findings.push({ path: file.path, line, message: `${target} does not exist` });
      } else if (anchor !== undefined && !anchors.get(target)?.has(anchor)) {
        findings.push({ path: file.path, line, message: `${target} has no heading #${anchor}` });
      }
    }
  }
  return findings;
}

/** Reports each page of the manual that its index does not link to. */
export function checkIndex(files: readonly SourceFile[]): Finding[] {
  const links = files.filter(({ path }) => path === index).flatMap(linksOf);
  const listed = new Set([index, ...links.map(({ target }) => target)]);
  return files.filter(({ path }) => /^docs\/.*\.md$/.test(path) && !listed.has(path))
    .map(({ path }) => ({ path, message: `is not in the index: add it to ${index}` }));
}
