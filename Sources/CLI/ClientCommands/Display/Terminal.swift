import Foundation

/// The capabilities of an output stream: color, interactivity and window size.
package struct Terminal: Sendable {
    /// Whether to use colors. They are off if the output is not a terminal, if `NO_COLOR` is set (no-color.org), or if
    /// `TERM` is `dumb`.
    var usesColor: Bool
    package var isInteractive: Bool
    /// The window width in characters. Nil if the width is unlimited.
    var columns: Int?
    /// The window height in lines. Nil if the output is not a terminal.
    var rows: Int?

    package static let output = Terminal(descriptor: STDOUT_FILENO)

    init(descriptor: Int32, environment: [String: String] = ProcessInfo.processInfo.environment) {
        isInteractive = isatty(descriptor) == 1
        var size = winsize()
        if isInteractive, ioctl(descriptor, UInt(TIOCGWINSZ), &size) == 0, size.ws_col > 0 {
            columns = Int(size.ws_col)
            rows = Int(size.ws_row)
        }
        usesColor = isInteractive && (environment["NO_COLOR"] ?? "").isEmpty && environment["TERM"] != "dumb"
    }

    init(usesColor: Bool, isInteractive: Bool, columns: Int? = nil, rows: Int? = nil) {
        self.usesColor = usesColor
        self.isInteractive = isInteractive
        self.columns = columns
        self.rows = rows
    }

    package enum Color: String {
        case red = "31"
        case green = "32"
        case yellow = "33"
        case gray = "90"
        case cyan = "36"
        case bold = "1"
        case reversed = "7"
    }

    func colorize(_ text: String, _ color: Color?) -> String {
        guard usesColor, let color else { return text }
        return "\(colorPrefix)\(color.rawValue)m\(text)\(colorPrefix)0m"
    }
}

/// Returns whether the reader of standard output has exited, as `head` does.
func isOutputClosed() -> Bool {
    var output = pollfd(fd: STDOUT_FILENO, events: 0, revents: 0)
    return poll(&output, 1, 0) > 0 && Int32(output.revents) & (POLLERR | POLLNVAL) != 0
}

/// A progress line that is updated in place. It is shown only on a terminal, so that it stays out of pipes and logs.
actor ProgressLine {
    private let terminal: Terminal
    private var lastText = ""
    private var isVisible = false

    init(_ terminal: Terminal = .output) { self.terminal = terminal }

    func show(_ text: String) {
        guard terminal.isInteractive, text != lastText else { return }
        lastText = text
        overwriteCurrentLine(with: text)
        isVisible = true
    }

    /// Erases the progress line, and prints `text` in its place if given.
    func clear(printing text: String? = nil) {
        if isVisible { overwriteCurrentLine(with: "") }
        (isVisible, lastText) = (false, "")
        if let text { printParagraph(text) }
    }

    /// Leaves the last progress text on screen and starts a new line.
    func finish() {
        if isVisible { printOutput("") }
        isVisible = false
    }
}
