// Measures what the browser has drawn. Each function returns its complaints, as sentences.

/**
 * Labels that lie over each other, or are smaller than `least` pixels as they are rendered. In a
 * talk, where nobody scrolls, also those that are cut off; only a long log may scroll sideways.
 * Cards, sheets and notices float above the page on purpose, and are left out.
 */
export function illegible(page, least = 16) {
  return page.evaluate((least) => {
    for (const animation of document.getAnimations()) animation.finish();
    const common = (a, b) => {
      const [left, top] = [Math.max(a.left, b.left), Math.max(a.top, b.top)];
      const [right, bottom] = [Math.min(a.right, b.right), Math.min(a.bottom, b.bottom)];
      return new DOMRect(left, top, Math.max(0, right - left), Math.max(0, bottom - top));
    };
    const isThere = ({ width, height }) => width > 1 && height > 1;
    const inSight = (box, element) => {
      for (let outer = element; outer; outer = outer.parentElement) {
        if (getComputedStyle(outer).overflow === "visible") continue;
        box = common(box, outer.getBoundingClientRect());
      }
      return common(box, new DOMRect(0, 0, innerWidth, innerHeight));
    };
    // What scrolls passes under what sticks.
    const layer = (element) =>
      !element || getComputedStyle(element).position === "sticky"
        ? element
        : layer(element.parentElement);

    const talk = document.documentElement.dataset.mode === "talk";
    const [labels, faults] = [[], new Set()];
    const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    while (texts.nextNode()) {
      const node = texts.currentNode;
      const menu = node.parentElement.selected && node.parentElement.closest("select");
      const element = menu || node.parentElement;
      if (!node.data.trim() || element.closest(".sr, #card, #sheet, #notice")) continue;
      if (!element.checkVisibility({ visibilityProperty: true })) continue;
      const name = `"${node.data.trim().slice(0, 40)}" in #${element.closest("[id]").id}`;
      const { a, b } = element.getScreenCTM?.() ?? { a: 1, b: 0 };
      const size = parseFloat(getComputedStyle(element).fontSize) * Math.hypot(a, b);
      const range = new Range();
      range.selectNode(node);
      for (const { x, y, width, height } of (menu || range).getClientRects()) {
        // The box of a line is higher than its letters.
        const high = Math.min(size, height);
        const whole = new DOMRect(x, y + (height - high) / 2, width, high);
        const box = inSight(whole, element);
        const narrowed = box.width < width - 1 && !element.closest(".logs");
        if (talk && (narrowed || box.height < high - 1) && !element.closest("#tape")) {
          faults.add(`${name} is cut off`);
        }
        if (!isThere(box)) continue;
        if (size < least - 0.05) faults.add(`${name} has ${size.toFixed(1)} px`);
        const label = { name, node, box, layer: layer(element) };
        for (const other of labels) {
          if (
            other.node !== node &&
            other.layer === label.layer &&
            isThere(common(box, other.box))
          ) {
            faults.add(`${name} lies over ${other.name}`);
          }
        }
        labels.push(label);
      }
    }
    return [...faults];
  }, least);
}

/**
 * The controls that are covered, or that one must scroll to. The lines of a list and the entries
 * of a log are left out: there may be any number of them.
 */
export function hidden(page, selector = ":is(button, select, summary):not(.list *, .logs *)") {
  return page.locator(selector).evaluateAll((elements) =>
    elements
      .filter((element) => {
        const { x, y, width, height } = element.getBoundingClientRect();
        const shows = ([across, down]) =>
          element.contains(document.elementFromPoint(x + across * width, y + down * height));
        const probes = [0.1, 0.9].flatMap((part) => [
          [0.5, part],
          [part, 0.5],
        ]);
        return element.checkVisibility() && !probes.every(shows);
      })
      .map((element) => `"${element.ariaLabel ?? element.textContent}" is hidden`),
  );
}
