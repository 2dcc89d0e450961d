/// Lines at the end of the normal screen that are written over when they change.
///
/// Nothing is cleared before it is written, so nothing flickers, unless the window has another width. What scrolls away stays in the terminal's memory.
struct LiveRegion {
    /// Lines that are on the screen.
    private var height = 0
    /// Of the window when they were written.
    private var columns = 0

    /// What to write: in place of the old lines, and in one piece.
    ///
    /// - Parameters:
    ///   - above: lines that stay for good, above the block.
    mutating func renderUpdate(_ lines: [String], above: [String] = [], columns: Int, rows: Int) -> String {
        var text = height == 0 ? "" : "\r\u{1B}[\(min(height, max(1, rows - 1)))A"
        // Terminals fold and join lines when their width changes, each in its own way: nobody knows where the old ones are.
        if height > 0, columns != self.columns { text = "\u{1B}[H\u{1B}[2J" }
        self.columns = columns
        // The last column stays empty: a terminal may erase it with the rest, and the last row has the cursor.
        let shown = lines.prefix(max(1, rows - 1))
        for line in above + shown {
            text +=
                renderForTerminal(ScreenText.truncated(escapeControlCharacters(line), to: columns - 1)) + "\u{1B}[K\n"
        }
        height = shown.count
        return text + "\u{1B}[J"
    }
}
