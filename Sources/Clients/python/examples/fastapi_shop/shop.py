"""A shop on FastAPI and async SQLAlchemy. Placing an order submits the task that invoices it, in the same transaction.

pip install fastapi uvicorn 'sqlalchemy[asyncio]' asyncpg 'psycopg[binary]'
export DATABASE_URL=postgresql+asyncpg://shop@localhost/shop APUS_URL=http://127.0.0.1:8000
python shop.py                        # creates the tables
uvicorn shop:app --port 5000
python -m apus worker shop
python -m apus relay "$DATABASE_URL"
"""

import asyncio
import os
from collections.abc import AsyncIterator
from decimal import Decimal
from typing import Annotated

import apus
from fastapi import Depends, FastAPI, HTTPException
from pydantic import BaseModel, ConfigDict, Field
from sqlalchemy import Numeric
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

# pool_pre_ping replaces the connections that a database restart has closed.
engine = create_async_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)
new_session = async_sessionmaker(engine, expire_on_commit=False)
app = FastAPI()


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"

    id: Mapped[int] = mapped_column(primary_key=True)
    reference: Mapped[str] = mapped_column(unique=True)
    status: Mapped[str] = mapped_column(default="placed")
    total: Mapped[Decimal | None] = mapped_column(Numeric(12, 2))


class Item(BaseModel):
    price: Decimal = Field(gt=0)
    quantity: int = Field(gt=0)


class NewOrder(BaseModel):
    reference: str
    items: list[Item]


class OrderState(BaseModel):
    model_config = ConfigDict(from_attributes=True)

    id: int
    status: str
    total: Decimal | None


@apus.task(timeout=30, max_retries=10)
async def invoice(order_id: int, items: list[Item]) -> None:
    # A task can run more than once, so it sets the total instead of adding to it.
    async with new_session.begin() as session:
        order = await session.get_one(Order, order_id)
        order.total = sum((item.price * item.quantity for item in items), Decimal(0))
        order.status = "invoiced"


async def request_session() -> AsyncIterator[AsyncSession]:
    async with new_session() as session:
        yield session


Session = Annotated[AsyncSession, Depends(request_session)]


@app.post("/orders", status_code=201)
async def place_order(new: NewOrder, session: Session) -> OrderState:
    order = Order(reference=new.reference, total=None)
    session.add(order)
    try:
        await session.flush()
    except IntegrityError:
        raise HTTPException(409, "an order with this reference exists") from None
    await invoice.asubmit_in(session, order.id, new.items)
    if sum(item.quantity for item in new.items) > 100:
        # Leaving without a commit discards both the order and its task.
        raise HTTPException(409, "not enough stock")
    await session.commit()
    return OrderState.model_validate(order)


@app.get("/orders/{order_id}")
async def show_order(order_id: int, session: Session) -> OrderState:
    if not (order := await session.get(Order, order_id)):
        raise HTTPException(404, "no such order")
    return OrderState.model_validate(order)


async def create_tables() -> None:
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
        await apus.acreate_outbox(connection)
    await engine.dispose()


if __name__ == "__main__":
    asyncio.run(create_tables())
