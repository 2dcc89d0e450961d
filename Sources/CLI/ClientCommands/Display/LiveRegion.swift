/// A block of lines at the bottom of the normal screen that is redrawn in place.
///
/// To avoid flicker, old lines are overwritten, and the screen is cleared only when the window width changes. Lines
/// that scroll off remain in the terminal's scrollback.
struct LiveRegion {
    /// The number of lines currently on screen.
    private var height = 0
    /// The window width at the last update.
    private var columns = 0

    /// Returns the text and escape sequences that replace the old lines in a single write.
    ///
    /// - Parameter above: Lines to print permanently above the region.
    mutating func renderUpdate(_ lines: [String], above: [String] = [], columns: Int, rows: Int) -> String {
        var text = height == 0 ? "" : "\r\u{1B}[\(min(height, max(1, rows - 1)))A"
        // Terminals differ in how they reflow lines after a resize, so the position of the old lines is unknown.
        if height > 0, columns != self.columns { text = "\u{1B}[H\u{1B}[2J" }
        self.columns = columns
        // The last row is reserved for the cursor. The last column stays empty, because erasing the rest of the line
        // may erase that column too.
        let shown = lines.prefix(max(1, rows - 1))
        for line in above + shown {
            text +=
                renderForTerminal(ScreenText.truncated(escapeControlCharacters(line), to: columns - 1)) + "\u{1B}[K\n"
        }
        height = shown.count
        return text + "\u{1B}[J"
    }
}
