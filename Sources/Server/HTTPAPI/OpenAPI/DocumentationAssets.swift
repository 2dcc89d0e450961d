/// The inline CSS and JavaScript of `/docs`.
enum DocumentationAssets {
    static let style = """
        :root {
          color-scheme: light dark;
          font: 14px/1.5 system-ui, sans-serif;
          --line: light-dark(#E0E4E9, #2A323C);
          --muted: light-dark(#525C69, #A4AFBD);
          --link: light-dark(#1B4FC4, #8AB4FF);
          --card: light-dark(#FFFFFF, #171C23);
        }
        [hidden] { display: none !important; }
        body {
          display: grid; grid-template-columns: 200px minmax(0, 1fr); gap: 32px;
          max-width: 1240px; margin: 0 auto; padding: 24px;
          background: light-dark(#F5F6F8, #0E1217); color: light-dark(#161B22, #E8ECF1);
        }
        nav { position: sticky; top: 24px; align-self: start; display: grid; gap: 4px; }
        nav a { text-decoration: none; }
        a { color: var(--link); }
        .home { font-size: 20px; font-weight: 600; }
        h1 { margin: 0; font-size: 28px; line-height: 1.2; }
        h2 { margin: 32px 0 0; font-size: 20px; }
        h2 + p { margin: 0 0 8px; color: var(--muted); }
        h3 { margin: 16px 0 4px; font-size: 14px; }
        small { color: var(--muted); }
        code, pre { font: 13px/1.5 ui-monospace, monospace; }
        input {
          box-sizing: border-box; width: 100%; padding: 8px 12px; font: inherit;
          border: 1px solid var(--muted); border-radius: 6px; background: var(--card);
        }
        details { background: var(--card); border: 1px solid var(--line); margin-top: -1px; padding: 0 16px; }
        summary { padding: 8px 0; cursor: pointer; overflow-wrap: anywhere; }
        summary b { display: inline-block; min-width: 56px; font-size: 12px; }
        summary > span { margin-left: 8px; color: var(--muted); }
        pre {
          margin: 4px 0 12px; padding: 12px; border-radius: 6px; background: light-dark(#F0F2F5, #212832);
          white-space: pre-wrap; overflow-wrap: anywhere;
        }
        table { border-collapse: collapse; width: 100%; margin-bottom: 12px; table-layout: fixed; }
        td { border-top: 1px solid var(--line); padding: 6px 16px 6px 0; vertical-align: top; overflow-wrap: break-word; }
        td:nth-child(1) { width: 27%; }
        td:nth-child(2) { width: 23%; color: var(--muted); }
        :target { outline: 2px solid var(--link); outline-offset: 2px; }
        @media (max-width: 900px) {
          body { grid-template-columns: minmax(0, 1fr); gap: 16px; padding: 12px; }
          nav { position: static; display: flex; flex-wrap: wrap; gap: 4px 16px; }
          .home { width: 100%; }
          summary > span { display: block; margin: 0; }
          tr { display: block; padding: 6px 0; border-top: 1px solid var(--line); }
          td:nth-child(n) { display: block; width: auto; padding: 0; border: 0; }
        }
        """

    /// The script that filters the entries and puts this node's address into the `curl` examples.
    static let script = #"""
        const filter = document.querySelector("#filter");
        function applyFilter() {
          const words = filter.value.toLowerCase().split(/\s+/);
          for (const entry of document.querySelectorAll(".entry")) {
            const text = entry.textContent.toLowerCase();
            entry.hidden = !words.every((word) => text.includes(word));
          }
          for (const section of document.querySelectorAll("section")) {
            section.hidden = !section.querySelector(".entry:not([hidden])");
          }
          document.querySelector("#no-match").hidden = !!document.querySelector("section:not([hidden])");
        }
        filter.hidden = false;
        filter.addEventListener("input", applyFilter);
        // The filter may be hiding the target of a link.
        document.addEventListener("click", (event) => {
          if (!event.target.closest('a[href^="#"]')) return;
          filter.value = "";
          applyFilter();
        });
        const base = new URL(".", location).href.slice(0, -1);
        for (const example of document.querySelectorAll("pre")) {
          example.textContent = example.textContent.replace("localhost:8000", () => base);
        }
        """#
}
