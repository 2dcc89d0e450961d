/// Runs `transform` concurrently for all elements, and returns the results in the order of the elements.
@inlinable package func concurrentMap<Element: Sendable, Value: Sendable>(
    _ elements: [Element], _ transform: @escaping @Sendable (Element) async -> Value
) async -> [Value] {
    guard elements.count > 1 else {
        guard let only = elements.first else { return [] }
        return [await transform(only)]
    }
    return await withTaskGroup(of: (Int, Value).self) { group in
        for (index, element) in elements.enumerated() { group.addTask { (index, await transform(element)) } }
        var values: [(Int, Value)] = []
        for await value in group { values.append(value) }
        return values.indexSorted { $0.0 < $1.0 }.map(\.1)
    }
}
