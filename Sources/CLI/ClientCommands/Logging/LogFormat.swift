import Glibc

/// The output format of a node's log.
package enum LogFormat: String, Sendable {
    case text
    case json

    /// The values of `--log-format`.
    package enum Choice: String, Sendable, CaseIterable {
        case auto
        case text
        case json
    }

    /// Resolves `--log-format`.
    ///
    /// `auto` selects text wherever people read the log: a terminal, a file (such as the logs of `up`, or a shell's
    /// `2>`) or the systemd journal. It selects JSON for other pipes and sockets, which usually lead to a log
    /// collector, as in a container.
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
            // `JOURNAL_STREAM` being set does not prove that the log goes to the systemd journal, because child
            // processes inherit the variable. Check that its device and inode numbers match this descriptor.
            let isJournal = journalStream == "\(status.st_dev):\(status.st_ino)"
            self = isPipe && !isJournal ? .json : .text
        }
    }
}
