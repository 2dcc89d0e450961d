import ApusEventLoop
import ApusPrimitives
import Foundation

/// The keys of a node, as its file has them: a line for each. The first one is used, and all are accepted.
///
/// The file is the only copy. Nodes hand no key to each other, and write none down.
public struct KeyRing: Hashable, Sendable, CustomStringConvertible {
    public static let capacity = 8
    /// Of a file.
    public static let bytes = SettingFile.mostBytes

    /// No message quotes a line: it may be a key but for one character.
    public enum Invalid: Error, Equatable, Sendable, CustomStringConvertible {
        case unreadable(String)
        case tooLong
        case empty
        case tooMany(Int)
        case line(Int, ClusterKey.Invalid)

        public var description: String {
            switch self {
            case .unreadable(let reason): "cannot be read (\(reason)): expected a file that `apus key new` has written"
            case .tooLong: "has more than \(KeyRing.bytes) bytes: expected a line for each key"
            case .empty: "has no key: `apus key new` makes one"
            case .tooMany(let count): "has \(count) keys: at most \(KeyRing.capacity) are taken, so remove the old ones"
            case .line(let number, .noKey):
                "has no key in line \(number): a key begins with \(ClusterKey.prefix), and `apus key new` makes one"
            case .line(let number, .damaged):
                "has a damaged key in line \(number): it was cut or mistyped, so copy it again"
            }
        }
    }

    public let first: ClusterKey
    /// `first` among them, each once.
    public let keys: [ClusterKey]

    public init(_ first: ClusterKey, _ others: [ClusterKey] = []) {
        self.first = first
        keys = others.reduce(into: [first]) { keys, key in if !keys.contains(key) { keys.append(key) } }
    }

    /// Empty lines, and what follows `#`, are skipped. Commas, spaces and quotes part keys as well: a variable has one line, and may keep its quotes.
    public init(text: String) throws(Invalid) {
        var keys: [ClusterKey] = []
        for (index, line) in text.fileLines.enumerated() {
            for word in line.prefix(while: { $0 != "#" }).split(whereSeparator: {
                $0.isWhitespace || ",\"'".contains($0)
            }) {
                do {
                    keys.append(try ClusterKey(line: String(word)))
                } catch {
                    throw .line(index + 1, error)
                }
            }
        }
        guard let first = keys.first else { throw .empty }
        self.init(first, keys)
        guard self.keys.count <= Self.capacity else { throw .tooMany(self.keys.count) }
    }

    /// From what a file holds. PowerShell writes `apus key new > FILE` as UTF-16, which is read, too.
    public init(content: [UInt8]) throws(Invalid) {
        guard content.count <= Self.bytes else { throw .tooLong }
        let isWide = content.starts(with: [0xFF, 0xFE]) || content.starts(with: [0xFE, 0xFF])
        let wide = isWide ? String(data: Data(content), encoding: .utf16) : nil
        try self.init(text: wide ?? String(decoding: content, as: UTF8.self))
    }

    /// Whether a setting has keys themselves, and not the name of a file.
    public static func isKey(_ setting: String) -> Bool { setting.contains(/apuskey_[A-Za-z0-9_-]{16}/) }

    /// - Parameter setting: the name of a file, or keys themselves.
    public static func read(setting: String) throws(Invalid) -> KeyRing {
        if isKey(setting) { return try KeyRing(text: setting) }
        let content: [UInt8]
        do {
            content = try SettingFile.bytes(at: setting)
        } catch {
            throw error.isTooLarge ? .tooLong : .unreadable(error.description)
        }
        return try KeyRing(content: content)
    }

    public var ids: [KeyID] { keys.map(\.id) }
    public var rootTokens: [String] { keys.map(\.rootToken) }

    public subscript(id: KeyID) -> ClusterKey? { keys.first { $0.id == id } }

    /// The ids alone.
    public var description: String { ids.map(\.description).joined(separator: ",") }
}
