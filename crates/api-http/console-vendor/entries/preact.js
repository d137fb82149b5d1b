import htm from "htm";
import { h } from "preact";

export { Component, Fragment, createContext, h, render, toChildArray } from "preact";
export * from "preact/hooks";
export const html = htm.bind(h);
