/** Checks how a handler describes its stream of bytes. The values become HTTP headers. */
import {
  type FileDescription,
  type GatewayTerms,
  invalidOption,
  option,
  type OptionRules,
  validateStrictly,
} from "../../../core/mod.ts";

const headerText = {
  expected: "printable ASCII of at most 256 characters",
  accepts: (it: unknown) => typeof it === "string" && /^[ -~]{0,256}$/.test(it),
};

const rules: OptionRules<FileDescription> = {
  type: headerText,
  cacheControl: headerText,
  length: {
    expected: "a number of bytes",
    accepts: (it) => Number.isSafeInteger(it) && Number(it) >= 0,
  },
  name: {
    expected: "a string of at most 256 characters",
    accepts: (it) => typeof it === "string" && it.length <= 256,
  },
  inline: option.boolean,
  etag: {
    expected: "1 to 256 characters of printable ASCII, without spaces, commas or inner quotes",
    accepts: (it) => typeof it === "string" && /^("?)[!#-+\--~]{1,256}\1$/.test(it),
  },
  ranges: option.boolean,
};

/** Returns a copy of a description. @throws `invalid_argument`, naming the field. */
export function checkedFile(file: unknown): FileDescription {
  validateStrictly("describeFile", file as FileDescription, rules);
  const { etag, ...others } = file as FileDescription;
  if (others.ranges && (etag === undefined || others.length === undefined)) {
    const message = '"ranges" needs "length" and "etag", so that no download joins two versions';
    throw invalidOption("describeFile", message);
  }
  return etag === undefined ? others : { ...others, etag: etag.replaceAll('"', "") };
}

/** A gateway of release 10 fails a download whose description has a field that it does not know. */
export function fileForGateway(file: FileDescription, { part }: GatewayTerms): FileDescription {
  const { etag: _etag, ranges: _ranges, ...known } = file;
  return part === undefined ? known : file;
}
