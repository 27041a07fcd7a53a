// Takes the files that the user chooses or drops, and puts them into the queue.

import { here } from "../place.js";
import { may } from "../state.js";
import { enqueue } from "./queue.js";

/** This outlives the dialog, since a field that is collected as garbage reports nothing. */
const input = Object.assign(document.createElement("input"), { type: "file", multiple: true });

/**
 * Opens the browser's dialog for files or for a folder.
 * @param {string} folder
 * @param {"files" | "folder"} kind
 */
export function choose(folder, kind) {
  input.value = "";
  input.webkitdirectory = kind === "folder";
  input.onchange = () =>
    enqueue(
      [...(input.files ?? [])].map((file) => ({
        name: folder + (file.webkitRelativePath || file.name),
        file,
      })),
    );
  input.click();
}

export function acceptDrops() {
  const isWelcome = () =>
    may("write") && here().tab === "files" && !document.querySelector("dialog");
  const highlight = (isOn = false) => document.body.classList.toggle("dropping", isOn);
  addEventListener("dragleave", () => highlight(false));
  addEventListener("dragover", (event) => {
    if (!event.dataTransfer?.types.includes("Files")) return;
    event.preventDefault();
    event.dataTransfer.dropEffect = highlight(isWelcome()) ? "copy" : "none";
  });
  addEventListener("drop", (event) => {
    highlight(false);
    if (!event.dataTransfer?.types.includes("Files")) return;
    event.preventDefault();
    // The browser takes the items away when this handler returns.
    const items = [...event.dataTransfer.items].flatMap(
      (item) => item.webkitGetAsEntry() ?? item.getAsFile() ?? [],
    );
    if (isWelcome()) enqueue(walk(here().folder, items));
  });
}

/**
 * Yields all files below these entries, and a marker for each empty folder.
 * @param {string} folder
 * @param {(FileSystemEntry | File)[]} entries
 * @returns {AsyncGenerator<{ name: string, file: File }>}
 */
async function* walk(folder, entries) {
  for (const entry of entries) {
    const name = folder + entry.name;
    if (entry instanceof File) yield { name, file: entry };
    else if (entry.isFile) {
      const source = /** @type {FileSystemFileEntry} */ (entry);
      yield { name, file: await new Promise((resolve, reject) => source.file(resolve, reject)) };
    } else {
      const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
      const read = () => new Promise((resolve, reject) => reader.readEntries(resolve, reject));
      let some = await read();
      if (some.length === 0) yield { name: `${name}/`, file: new File([], "") };
      for (; some.length > 0; some = await read()) yield* walk(`${name}/`, some);
    }
  }
}
