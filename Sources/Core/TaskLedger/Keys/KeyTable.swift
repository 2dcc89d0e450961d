import ApusPrimitives

/// The name of a binding as it is kept. A ledger may know millions, and most are UUIDs that client libraries made: such a text
/// takes 16 bytes instead of 96.
enum PackedKeyName: Hashable, Comparable, Sendable {
    /// A UUID without an ordering key, in lower case or with capitals. A text that mixes both is kept as it is.
    case uuid(high: UInt64, low: UInt64)
    case uppercaseUUID(high: UInt64, low: UInt64)
    case key(String)
    indirect case ordered(KeyName)

    init(_ name: KeyName) {
        guard name.orderingKey == nil else {
            self = .ordered(name)
            return
        }
        self = Self.packedUUID(name.key) ?? .key(name.key)
    }

    private static func packedUUID(_ text: String) -> PackedKeyName? {
        guard text.utf8.count == 36, let id = TaskID(text) else { return nil }
        let isUppercase = text.utf8.contains { $0 >= UInt8(ascii: "A") && $0 <= UInt8(ascii: "F") }
        guard isUppercase else { return .uuid(high: id.high, low: id.low) }
        guard !text.utf8.contains(where: { $0 >= UInt8(ascii: "a") }) else { return nil }
        return .uppercaseUUID(high: id.high, low: id.low)
    }

    var name: KeyName {
        switch self {
        case .uuid(let high, let low): KeyName(key: TaskID(high: high, low: low).description)
        case .uppercaseUUID(let high, let low): KeyName(key: TaskID(high: high, low: low).description.uppercased())
        case .key(let key): KeyName(key: key)
        case .ordered(let name): name
        }
    }

    /// About how many bytes it takes beside itself.
    var cost: Int {
        switch self {
        case .uuid, .uppercaseUUID: 0
        case .key(let key): Self.cost(key)
        case .ordered(let name): 48 + Self.cost(name.key) + Self.cost(name.orderingKey ?? "")
        }
    }

    /// A short text lies in its place.
    private static func cost(_ text: String) -> Int { text.utf8.count < 16 ? 0 : 48 + text.utf8.count }

    static func == (a: PackedKeyName, b: PackedKeyName) -> Bool {
        switch (a, b) {
        case (.uuid(let high, let low), .uuid(let otherHigh, let otherLow)),
            (.uppercaseUUID(let high, let low), .uppercaseUUID(let otherHigh, let otherLow)):
            low == otherLow && high == otherHigh
        case (.key(let key), .key(let other)): KeyName(key: key) == KeyName(key: other)
        case (.ordered(let name), .ordered(let other)): name == other
        case (.uuid, _), (.uppercaseUUID, _), (.key, _), (.ordered, _): false
        }
    }

    func hash(into hasher: inout Hasher) {
        switch self {
        case .uuid(let high, let low), .uppercaseUUID(let high, let low):
            hasher.combine(high)
            hasher.combine(low)
        case .key(let key): hasher.combine(key)
        case .ordered(let name): hasher.combine(name)
        }
    }

    private var rank: Int {
        switch self {
        case .uuid: 0
        case .uppercaseUUID: 1
        case .key: 2
        case .ordered: 3
        }
    }

    static func < (a: PackedKeyName, b: PackedKeyName) -> Bool {
        switch (a, b) {
        case (.uuid(let high, let low), .uuid(let otherHigh, let otherLow)),
            (.uppercaseUUID(let high, let low), .uppercaseUUID(let otherHigh, let otherLow)):
            (high, low) < (otherHigh, otherLow)
        // Texts that do not look alike are compared fast.
        case (.key(let key), .key(let other)):
            key == other ? key.utf8.lexicographicallyPrecedes(other.utf8) : key < other
        case (.ordered(let name), .ordered(let other)): name < other
        case (.uuid, _), (.uppercaseUUID, _), (.key, _), (.ordered, _): a.rank < b.rank
        }
    }
}

/// Bindings by their names, for each key shard, in as little room as is cheap to have.
///
/// Bindings stand in *cells*, which keep their places, in blocks of some 32 KB. A shard has chains of cells, about one for each
/// binding, by the hash of the name. It gets its chains one by one, each from the halves of another (linear hashing: Litwin,
/// VLDB 1980). So no step goes through more than some cells, however many there are, and nothing is moved when a table grows.
struct KeyTable: Sendable {
    /// 64 bytes.
    struct Cell: Sendable {
        let name: PackedKeyName
        let shard: KeyShard
        /// Of its chain, or of the free ones of its block.
        fileprivate var next = KeyTable.endOfChain
        private(set) var body: BodyDigest
        private(set) var task: TaskID
        private(set) var expiresAt: Instant

        init(_ binding: KeyBinding) {
            name = PackedKeyName(binding.name)
            shard = binding.name.shard
            body = binding.body
            task = binding.task
            expiresAt = binding.expiresAt
        }

        /// Of one that is free.
        fileprivate init(next: UInt32) {
            name = .uuid(high: 0, low: 0)
            shard = KeyShard(rawValue: 0)
            self.next = next
            body = BodyDigest(high: 0, low: 0)
            task = TaskID(high: 0, low: 0)
            expiresAt = .distantFuture
        }

        var binding: KeyBinding { KeyBinding(name: name.name, body: body, task: task, expiresAt: expiresAt) }

        /// The name stands for another task, or for another time.
        mutating func rebind(_ other: Cell) {
            body = other.body
            task = other.task
            expiresAt = other.expiresAt
        }
    }

    private struct Block {
        var cells: ContiguousArray<Cell> = []
        var firstFreeCell = KeyTable.endOfChain
        var used = 0

        var isFull: Bool { firstFreeCell == KeyTable.endOfChain && cells.count == KeyTable.blockCells }
    }

    private struct Shard {
        var chains: [UInt32] = []
        var count = 0

        func chain(of hash: Int) -> Int {
            let baseSize = 1 << (Int.bitWidth - 1 - chains.count.leadingZeroBitCount)
            let chain = hash & (2 * baseSize - 1)
            return chain < chains.count ? chain : hash & (baseSize - 1)
        }
    }

    private static let endOfChain = UInt32.max
    private static let blockCells = 512

    private var blocks: [Block] = []
    /// Those that have room.
    private var blocksWithSpace: [Int] = []
    private var shards = Array(repeating: Shard(), count: Limits.keyShards)
    private(set) var count = 0

    /// Whether the binding that stands here ends at `time`: there may be another one by now, or none.
    func bindingExpires(_ cellIndex: UInt32, at time: Instant) -> Bool {
        let (block, offset) = (Int(cellIndex) / Self.blockCells, Int(cellIndex) % Self.blockCells)
        return offset < blocks[block].cells.count && blocks[block].cells[offset].expiresAt == time
    }

    subscript(cellIndex: UInt32) -> Cell {
        _read { yield blocks[Int(cellIndex) / Self.blockCells].cells[Int(cellIndex) % Self.blockCells] }
        _modify { yield &blocks[Int(cellIndex) / Self.blockCells].cells[Int(cellIndex) % Self.blockCells] }
    }

    func cellIndex(of name: PackedKeyName, in shard: KeyShard) -> UInt32? {
        let shard = Int(shard.rawValue)
        guard shards[shard].count > 0 else { return nil }
        var cellIndex = shards[shard].chains[shards[shard].chain(of: name.hashValue)]
        while cellIndex != Self.endOfChain {
            if self[cellIndex].name == name { return cellIndex }
            cellIndex = self[cellIndex].next
        }
        return nil
    }

    /// All bindings of a shard, in no order.
    func forEach(in shard: KeyShard, _ body: (UInt32, borrowing Cell) -> Void) {
        for first in shards[Int(shard.rawValue)].chains {
            var cellIndex = first
            while cellIndex != Self.endOfChain {
                body(cellIndex, self[cellIndex])
                cellIndex = self[cellIndex].next
            }
        }
    }

    /// - Parameter cell: of a name that is not here.
    /// - Returns: where it stays until it is removed.
    mutating func insert(_ cell: Cell) -> UInt32 {
        let shard = Int(cell.shard.rawValue)
        let cellIndex = allocateCell(cell)
        count += 1
        shards[shard].count += 1
        if shards[shard].count > shards[shard].chains.count { splitChain(shard) }
        linkCell(cellIndex, in: shard)
        return cellIndex
    }

    private mutating func linkCell(_ cellIndex: UInt32, in shard: Int) {
        let chain = shards[shard].chain(of: self[cellIndex].name.hashValue)
        self[cellIndex].next = shards[shard].chains[chain]
        shards[shard].chains[chain] = cellIndex
    }

    /// Another chain gets its cells from the one that had them until now.
    private mutating func splitChain(_ shard: Int) {
        let added = shards[shard].chains.count
        shards[shard].chains.append(Self.endOfChain)
        guard added > 0 else { return }
        let source = added - 1 << (Int.bitWidth - 1 - added.leadingZeroBitCount)
        var cellIndex = shards[shard].chains[source]
        shards[shard].chains[source] = Self.endOfChain
        while cellIndex != Self.endOfChain {
            let next = self[cellIndex].next
            linkCell(cellIndex, in: shard)
            cellIndex = next
        }
    }

    mutating func remove(_ cellIndex: UInt32) {
        let shard = Int(self[cellIndex].shard.rawValue)
        let chain = shards[shard].chain(of: self[cellIndex].name.hashValue)
        let next = self[cellIndex].next
        if shards[shard].chains[chain] == cellIndex {
            shards[shard].chains[chain] = next
        } else {
            var before = shards[shard].chains[chain]
            while self[before].next != cellIndex { before = self[before].next }
            self[before].next = next
        }
        count -= 1
        shards[shard].count -= 1
        if shards[shard].count == 0 { shards[shard].chains = [] }
        freeCell(cellIndex)
    }

    // MARK: Cells

    private mutating func allocateCell(_ cell: Cell) -> UInt32 {
        if blocksWithSpace.isEmpty {
            blocksWithSpace.append(blocks.count)
            blocks.append(Block())
        }
        let index = blocksWithSpace[blocksWithSpace.count - 1]
        let offset: Int
        if blocks[index].firstFreeCell != Self.endOfChain {
            offset = Int(blocks[index].firstFreeCell)
            blocks[index].firstFreeCell = blocks[index].cells[offset].next
            blocks[index].cells[offset] = cell
        } else {
            offset = blocks[index].cells.count
            if index > 0, offset == 0 { blocks[index].cells.reserveCapacity(Self.blockCells) }
            blocks[index].cells.append(cell)
        }
        blocks[index].used += 1
        if blocks[index].isFull { blocksWithSpace.removeLast() }
        return UInt32(index * Self.blockCells + offset)
    }

    private mutating func freeCell(_ cellIndex: UInt32) {
        let index = Int(cellIndex) / Self.blockCells
        if blocks[index].isFull { blocksWithSpace.append(index) }
        blocks[index].used -= 1
        // What many keys took goes when they do.
        if blocks[index].used == 0 {
            blocks[index] = Block()
        } else {
            self[cellIndex] = Cell(next: blocks[index].firstFreeCell)
            blocks[index].firstFreeCell = UInt32(Int(cellIndex) % Self.blockCells)
        }
    }
}
