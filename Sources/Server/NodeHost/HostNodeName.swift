import ApusEventLoop
import ApusJournal
import ApusNodeCore
import ApusPrimitives
import Glibc

/// The name of a node started with `--name hostname`, which lets all machines share one configuration file.
enum HostNodeName {
    struct Unusable: Error, CustomStringConvertible {
        let description: String
    }

    static let keyword = "hostname"

    /// Returns the name that the data directory stores, so that renaming the machine does not stop its node. A new node
    /// takes the host name without its domain.
    static func resolve(dataDirectory: String, hostName: String = systemHostName) throws(Unusable) -> NodeName {
        // Dropped: the error, because the node reports a damaged or unreadable directory when it opens it.
        if let stored = try? DataDirectoryRepair.lastNodeAndView(of: DiskVolume(dataDirectory)) { return stored.node }
        let label = String(hostName.prefix { $0 != "." }).lowercased()
        // Every machine that has not been named is `localhost`, and the first part of an IP address is not unique either.
        let isUnique = label != "localhost" && !isNumericHost(hostName)
        guard isUnique, label != AutoNamedDirectory.automatic, let name = NodeName(label) else {
            throw Unusable(
                description: "--name hostname: the host name `\(hostName)` cannot name a node; set a unique --name")
        }
        return name
    }

    private static var systemHostName: String {
        var characters = [CChar](repeating: 0, count: 256)
        guard gethostname(&characters, characters.count - 1) == 0 else { return "" }
        return String(decoding: characters.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }
}
