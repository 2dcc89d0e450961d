/// Identifies a bulk retry of dead letters, for example `5f3a9c01d2e4b778-37`. The part after the hyphen is the number
/// of retried tasks. Any node can compare that number with the retry's status counts to find how many tasks are
/// unaccounted for.
public struct RetryID: Sendable, Hashable, CustomStringConvertible {
    public var number: UInt64
    public var count: UInt32

    public init(number: UInt64, count: UInt32) {
        self.number = number
        self.count = count
    }

    public init?(_ text: String) {
        let parts = text.split(separator: "-")
        guard parts.count == 2, let number = UInt64(parts[0], radix: 16), let count = UInt32(parts[1]) else {
            return nil
        }
        self.init(number: number, count: count)
        guard description == text else { return nil }
    }

    public var description: String { "\(String(number, radix: 16))-\(count)" }
}
