import Glibc

/// How the events of a node's log are written.
package enum LogFormat: String, Sendable {
    case text
    case json

    /// What `--log-format` may say.
    package enum Choice: String, Sendable, CaseIterable {
        case auto
        case text
        case json
    }

    /// `auto` is text wherever people read: on a terminal, in a file (such as those of `up`, which `logs` shows, or of a shell's `2>`), and
    /// in the journal of systemd. What remains are pipes and sockets: there a collector listens, of containers above all, and gets JSON.
    package init(_ choice: Choice, descriptor: Int32 = STDERR_FILENO, journalStream: String?) {
        switch choice {
        case .text: self = .text
        case .json: self = .json
        case .auto:
            var status = stat()
            guard fstat(descriptor, &status) == 0 else {
                self = .text
                return
            }
            let isPipe = status.st_mode & S_IFMT == S_IFIFO || status.st_mode & S_IFMT == S_IFSOCK
            // systemd says so in `JOURNAL_STREAM`, which programs that are started from there inherit.
            let isJournal = journalStream == "\(status.st_dev):\(status.st_ino)"
            self = isPipe && !isJournal ? .json : .text
        }
    }
}
